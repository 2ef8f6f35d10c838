package process

import (
	"context"
	"errors"

	"github.com/watermill-inbox/inbox/internal/base/routed"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// keepLoud returns the error of a failed attempt. Watermill's router logs no error that matches context.Canceled, so
// such an event could repeat for ever without a trace. The result therefore matches that error only where it would
// without the inbox: the call is cancelled, or the user's code has returned a cancellation of its own.
func (c *Call) keepLoud(err error) error {
	if !errors.Is(err, context.Canceled) || c.hasOwnCancellation || c.isCancelled() {
		return err
	}

	return loudError{err}
}

// noteOwnCancellation gets the error of [Call].Run. Under the middleware, Run also does the inbox's work after the
// handler, such as writing to an outbox.
func (m *Member) noteOwnCancellation(err error) {
	c := m.Call
	if !c.InTx {
		err = identity.Usable(c.handlerErr)
	}

	c.hasOwnCancellation = errors.Is(err, context.Canceled) && !m.transaction.Session.MayHaveCaused(err)
}

// isCancelled reports whether the call's context is cancelled, or its handler is being stopped. In a shutdown, a preset
// cancels the message only after some seconds.
func (c *Call) isCancelled() bool {
	return errors.Is(c.Context.Err(), context.Canceled) ||
		errors.Is(routed.SubscriptionOf(c.Context).Err(), context.Canceled)
}

// loudError has the text of its error, and matches everything that this error matches, except for context.Canceled. It
// has no Unwrap method, through which errors.Is would find the cancellation.
type loudError struct{ error }

func (e loudError) Is(target error) bool {
	return target != context.Canceled && errors.Is(e.error, target)
}

func (e loudError) As(target any) bool { return errors.As(e.error, target) }
