package chain

import (
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
)

// ReportCalls tells the subscriber that has dispatched a message about each call of h, and about the middlewares in
// front of h.
func ReportCalls(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) (outputs []*message.Message, err error) {
		a, ok := attempt.From(msg.Context()).Dispatched()
		if !ok {
			return h(msg)
		}

		a.NoteEntry()
		if a.Source.IsSampled() {
			a.Source.NoteMiddlewares(Outside() | attempt.Inspected)
		}

		succeeded := false

		defer func() { // a breaker also counts panics
			if !succeeded {
				a.Source.NoteFailure()
			}
		}()

		outputs, err = h(msg)
		succeeded = err == nil

		return outputs, err
	}
}
