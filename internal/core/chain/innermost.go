package chain

import (
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/routed"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
)

// Innermost is the middleware that inbox.Plugin adds behind all others, so it sees each call of a handler. A router
// with the plugins of several inboxes has it several times.
func Innermost(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		if o, isInTransaction := msg.Context().Value(observerKey{}).(*observer); isInTransaction {
			return o.callUnlessFailed(h, msg)
		}

		// A handler of inbox.AddHandler has its transaction further inside.
		if a := attempt.From(msg.Context()).Attempt; a != nil && a.IsDispatched() && !a.State().Wrapped {
			return callStored(h, msg, a)
		}

		return h(msg)
	}
}

type observerKey struct{}

var errPanicked = errors.New("inbox: the handler has panicked")

// callUnlessFailed calls a handler inside the transaction. If a middleware repeats a failed call whose work was not
// undone, it gets that call's error again, so the whole attempt fails instead of committing the work twice.
func (o *observer) callUnlessFailed(h message.HandlerFunc, msg *message.Message) ([]*message.Message, error) {
	isAnotherMessage := msg != o.msg // a part of the message, or a message that an in-memory Pub/Sub has passed on
	if isAnotherMessage || o.isInCall.Swap(true) {
		return h(msg)
	}
	defer o.isInCall.Store(false)

	if failure := o.failure.Load(); failure != nil {
		return nil, *failure
	}

	var outputs []*message.Message

	err := errPanicked

	defer func() {
		if err != nil && o.member.HasWork() {
			failure := err
			o.failure.Store(&failure)
		}
	}()

	outputs, err = h(msg)

	return outputs, err
}

// callStored calls a handler of inbox.Subscriber that has no transaction around it. The handler gets a stand-in for the
// message, because its own ack would complete the event before InTx has committed. A refusal fails the call even if the
// handler ignores it, and a Retry in front does not reach the handler again.
func callStored(h message.HandlerFunc, msg *message.Message, a *attempt.Attempt) ([]*message.Message, error) {
	if refusal := a.State().Refusal; refusal != nil {
		return nil, refusal
	}

	ctx := msg.Context()
	standIn := message.NewMessageWithContext(ctx, msg.UUID, msg.Payload)
	standIn.Metadata = msg.Metadata

	defer func() {
		if standIn.Context() != ctx { // the middlewares in front may read the values that the handler has set
			msg.SetContext(standIn.Context())
		}

		if routed.IsNacked(standIn) {
			msg.Nack()
		}

		standIn.Ack() // a goroutine of the handler may be waiting for an answer
	}()

	outputs, err := h(standIn)
	if refusal := a.State().Refusal; refusal != nil && err == nil {
		return nil, refusal
	}

	return outputs, err
}
