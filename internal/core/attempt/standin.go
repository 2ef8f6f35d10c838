package attempt

import (
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
)

// NewStandIn returns the message that a handler gets instead of msg, so that its ack cannot reach the broker before the
// commit. The stand-in shares the context, the metadata and the payload of msg.
func NewStandIn(msg *message.Message) *message.Message {
	standIn := message.NewMessageWithContext(msg.Context(), msg.UUID, msg.Payload)
	standIn.Metadata = msg.Metadata

	return standIn
}

// standIn is the message that a subscriber's handler gets instead of the dispatched message, if it has no transaction.
type standIn struct{ message, original *message.Message }

// NoteStandIn records the stand-in of the handler's running call.
func (a *Attempt) NoteStandIn(msg, original *message.Message) {
	a.standIn.Store(&standIn{message: msg, original: original})
}

// ForgetStandIn is called when the handler has returned.
func (a *Attempt) ForgetStandIn() { a.standIn.Store(nil) }

// Original returns the message for which msg stands in, or else msg.
func (a *Attempt) Original(msg *message.Message) *message.Message {
	if s := a.standIn.Load(); s != nil && s.message == msg {
		return s.original
	}

	return msg
}

// IsStandInNacked reports whether the handler has nacked the stand-in of its running call.
func (a *Attempt) IsStandInNacked() bool {
	s := a.standIn.Load()

	return s != nil && msgstate.IsNacked(s.message)
}
