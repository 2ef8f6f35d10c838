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

// Withhold keeps the router's call with these returned messages from the broker. The router gets answer instead.
// The messages must come from [OnResult].
func Withhold(delivered *message.Message, returned []*message.Message, answer error) {
	announce(delivered, returned, &withheld{answer: answer, done: func(bool) {}})
}

// Postpone is like [Withhold] with a nil answer, for a delivery that is nacked in any case. So it also withholds the
// messages if a decorator has changed the topic or split the call. Only the redelivery can repeat such calls.
func Postpone(delivered *message.Message, returned []*message.Message) {
	announce(delivered, returned, &withheld{inEveryCall: true, done: func(bool) {}})
}

// WithholdFromGoChannel is like [Postpone], but lets the messages pass unless the broker is a GoChannel. done is called
// at the end of the router's unchanged call, or when a message of a changed call is withheld.
func WithholdFromGoChannel(delivered *message.Message, returned []*message.Message, done func(isWithheld bool)) {
	announce(delivered, returned, &withheld{inEveryCall: true, onlyFromGoChannel: true, done: done})
}

func announce(delivered *message.Message, returned []*message.Message, w *withheld) {
	w.handler = message.HandlerNameFromCtx(delivered.Context())
	w.topic = message.PublishTopicFromCtx(delivered.Context())
	w.uuids = message.Messages(returned).IDs()

	for _, msg := range returned {
		msg.SetContext(context.WithValue(msg.Context(), withheldKey{}, w))
	}
}

type withheldKey struct{}

type withheld struct {
	handler string
	topic   string
	uuids   []string
	first   atomic.Int32 // the kind of the first call with the messages

	inEveryCall       bool
	onlyFromGoChannel bool
	answer            error
	done              func(isWithheld bool)
}

func (w *withheld) appliesTo(broker message.Publisher) bool {
	return !w.onlyFromGoChannel || isGoChannel(broker)
}

// Inbox.Run can repeat only the announced call, and then counts the messages as published. So if a decorator makes both
// kinds of calls, the first call decides: either the changed calls pass, or all calls wait for the redelivery.
const (
	noCall = iota
	announcedCall
	changedCall
)

// takeWithheld returns nil unless a call is the call that Withhold has announced. Other messages may have inherited the
// context, and a resend has it too.
func takeWithheld(topic string, messages []*message.Message) *withheld {
	w, _ := messages[0].Context().Value(withheldKey{}).(*withheld)

	isAnnounced := w != nil && w.topic == topic && slices.Equal(w.uuids, message.Messages(messages).IDs())
	if !isAnnounced || !w.first.CompareAndSwap(noCall, announcedCall) {
		return nil
	}

	return w
}

// withoutPostponed removes the postponed messages from a call that takeWithheld has not taken.
func withoutPostponed(broker message.Publisher, messages []*message.Message) []*message.Message {
	return slices.DeleteFunc(slices.Clone(messages), func(msg *message.Message) bool {
		w, _ := msg.Context().Value(withheldKey{}).(*withheld)
		if w == nil || !w.inEveryCall || !w.appliesTo(broker) {
			return false
		}

		hasInherited := w.handler != message.HandlerNameFromCtx(msg.Context()) || !slices.Contains(w.uuids, msg.UUID)
		if hasInherited {
			return false
		}

		if w.first.CompareAndSwap(noCall, changedCall) {
			w.done(true)
		}

		return w.first.Load() == changedCall
	})
}
