package process

import (
	"context"
	"errors"

	"github.com/watermill-inbox/inbox/internal/base/routed"
)

// keepLoud returns the error of a failed call. Watermill's router logs no error that matches context.Canceled, so such
// an event could repeat for ever without a trace. The result therefore matches that error only where it would without
// the inbox: the call is cancelled, or the user's code has returned a cancellation of its own.
func (c *Call) keepLoud(err error) error {
	if err == nil || c.hasOwnCancellation || c.isCancelled() {
		return err
	}

	return routed.Loud(err)
}

// noteOwnCancellation gets the error of [Call].Run. Under the middleware, Run also does the inbox's work after the
// handler, such as writing to an outbox.
func (c *Call) noteOwnCancellation(err error) {
	if !c.InTx {
		err = c.handlerErr
	}

	c.hasOwnCancellation = errors.Is(err, context.Canceled)
}

// isCancelled reports whether the call's context is cancelled, or its handler is being stopped. In a shutdown, a preset
// cancels the message only after some seconds.
func (c *Call) isCancelled() bool {
	return errors.Is(c.Context.Err(), context.Canceled) ||
		errors.Is(routed.SubscriptionOf(c.Context).Err(), context.Canceled)
}

// IsCancelled implements [session.Handler].
func (m *Member) IsCancelled() bool { return m.Call.isCancelled() }
