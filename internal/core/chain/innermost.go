package chain

import (
	"bytes"
	"errors"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/inspect"
	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/process"
)

// KeepInnermost is called before handlers start. A handler that is added to a running router gets its own middlewares
// behind [Innermost], so the router then needs Innermost once more.
func KeepInnermost(r *message.Router, handlers []inspect.Handler) {
	name := inspect.FunctionName(Innermost)
	lacksIt := func(h inspect.Handler) bool {
		return len(h.Middlewares) > 0 && h.Middlewares[len(h.Middlewares)-1] != name
	}

	if slices.ContainsFunc(handlers, lacksIt) {
		inspect.AddMiddleware(r, Innermost)
	}
}

// Innermost is the middleware that sees each call of a handler. A router may have it many times, so it does not wrap
// itself.
func Innermost(h message.HandlerFunc) message.HandlerFunc {
	wrapped := innermost{h}.call
	if inspect.FunctionName(h) == inspect.FunctionName(wrapped) {
		return h
	}

	return wrapped
}

type innermost struct{ handler message.HandlerFunc }

func (i innermost) call(msg *message.Message) ([]*message.Message, error) {
	if o, isInTransaction := msg.Context().Value(observerKey{}).(*observer); isInTransaction {
		return o.callUnlessFailed(i.handler, msg)
	}

	// A handler of inbox.AddHandler has its transaction further inside.
	if a := attempt.From(msg.Context()).Attempt; a != nil && a.IsDispatched() && !a.State().Wrapped && a.Original(msg) == msg {
		return callStored(i.handler, msg, a)
	}

	return i.handler(msg)
}

type observerKey struct{}

var errPanicked = errors.New("inbox: the handler has panicked")

// failedCall is a call of the handler that no rollback has undone.
type failedCall struct {
	payload []byte
	err     error
	hasWork bool
	before  process.Mark
}

// callUnlessFailed calls a handler inside the transaction. If a middleware repeats a failed call whose work was not
// undone, it gets that call's error again, and the whole attempt fails instead of committing the work twice. A
// middleware that goes on after a success or with another payload repeats nothing: it handles the message's parts.
func (o *observer) callUnlessFailed(h message.HandlerFunc, msg *message.Message) ([]*message.Message, error) {
	if msg != o.msg { // a part of the message, or a message that an in-memory Pub/Sub has passed on
		return h(msg)
	}

	if failure := o.failure.Load(); failure != nil && bytes.Equal(failure.payload, msg.Payload) {
		if failure.hasWork {
			o.abort(failure.err)

			return nil, failure.err
		}

		o.member.ReturnTo(failure.before)
	}

	var outputs []*message.Message

	before, err := o.member.Mark(), errPanicked

	defer func() {
		switch {
		case err == nil:
			o.hasSucceeded.Store(true)
			o.failure.Store(nil)
		case !o.hasSucceeded.Load():
			o.failure.Store(&failedCall{payload: bytes.Clone(msg.Payload), err: err, hasWork: o.member.HasWork(), before: before})
		}
	}()

	outputs, err = h(msg)

	return outputs, err
}

// abort fails the attempt even if a middleware hides the error. A PoisonQueue inside still takes the message.
func (o *observer) abort(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	o.repeated = err
}

// callStored calls a handler of inbox.Subscriber that has no transaction around it. The handler gets a stand-in for the
// message, because its own ack would complete the event before InTx has committed. A refusal fails the call even if the
// handler ignores it, and a Retry in front does not reach the handler again.
func callStored(h message.HandlerFunc, msg *message.Message, a *attempt.Attempt) ([]*message.Message, error) {
	if refusal := a.State().Refusal; refusal != nil {
		return nil, refusal
	}

	ctx := msg.Context()
	standIn := attempt.NewStandIn(msg)
	a.NoteStandIn(standIn, msg)

	hasSucceeded := false

	defer func() {
		a.ForgetStandIn()

		if standIn.Context() != ctx { // the middlewares in front may read the values that the handler has set
			msg.SetContext(standIn.Context())
		}

		if msgstate.IsNacked(standIn) {
			msg.Nack()
		}

		// A goroutine of the handler may be waiting for an answer.
		if hasSucceeded {
			standIn.Ack()
		} else {
			standIn.Nack()
		}
	}()

	outputs, err := h(standIn)
	if refusal := a.State().Refusal; refusal != nil && err == nil {
		return nil, refusal
	}

	hasSucceeded = err == nil

	return outputs, err
}

// WithoutStandIn returns the inbox's middleware for the message itself, whose ack says that the router has published
// the returned messages. The middleware can get the stand-in of [Innermost] if its handler was added to a running
// router, because the handler's own middlewares then come last.
func WithoutStandIn(middleware message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		a := attempt.From(msg.Context()).Attempt
		if a == nil || a.Original(msg) == msg {
			return middleware(msg)
		}

		original := a.Original(msg)
		original.UUID = msg.UUID
		original.Metadata = msg.Metadata
		original.Payload = msg.Payload
		original.SetContext(msg.Context())

		defer func() { msg.SetContext(original.Context()) }()

		return middleware(original)
	}
}
