package publish

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Inbox.Run can resend returned messages only if they have reached a [Publisher], because the router's middlewares and
// decorators may still change them. So returned messages that must not go out yet take their usual way, and the
// Publisher reports them as failed instead of sending them.

// ErrWithheld is the saved error of messages that were left to their event's next delivery.
var ErrWithheld = errors.New("the messages wait for the event's redelivery")

// CanWithhold reports whether the router gives the returned messages of a delivered message directly to a [Publisher].
func CanWithhold(delivered *message.Message) bool {
	return message.PublisherNameFromCtx(delivered.Context()) == NameOf((*Publisher)(nil))
}

// Withhold keeps the router's call with these returned messages from the broker. The router gets answer instead, which
// may be nil. The messages must come from [OnResult].
func Withhold(delivered *message.Message, returned []*message.Message, answer error) {
	announce(delivered, returned, &withheld{answer: answer, done: func(bool) {}})
}

// WithholdFromGoChannel is like [Withhold] with a nil answer, but lets the call pass unless the broker is a GoChannel.
// done is called at the end of the router's call.
func WithholdFromGoChannel(delivered *message.Message, returned []*message.Message, done func(isWithheld bool)) {
	announce(delivered, returned, &withheld{onlyFromGoChannel: true, done: done})
}

func announce(delivered *message.Message, returned []*message.Message, w *withheld) {
	w.topic = message.PublishTopicFromCtx(delivered.Context())
	w.uuids = message.Messages(returned).IDs()

	for _, msg := range returned {
		msg.SetContext(context.WithValue(msg.Context(), withheldKey{}, w))
	}
}

type withheldKey struct{}

type withheld struct {
	topic  string
	uuids  []string
	isUsed atomic.Bool

	onlyFromGoChannel bool
	answer            error
	done              func(isWithheld bool)
}

// takeWithheld returns nil unless a call is the call that Withhold has announced. Other messages may have inherited the
// context, and a resend has it too.
func takeWithheld(topic string, messages []*message.Message) *withheld {
	w, _ := messages[0].Context().Value(withheldKey{}).(*withheld)

	isAnnounced := w != nil && w.topic == topic && slices.Equal(w.uuids, message.Messages(messages).IDs())
	if !isAnnounced || w.isUsed.Swap(true) {
		return nil
	}

	return w
}
