package process

import (
	"context"
	"errors"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/pool/session"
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
func (c *Call) noteOwnCancellation(err error) {
	if !c.InTx {
		err = identity.Usable(c.handlerErr)
	}

	mayComeFromSession := errors.Is(err, session.ErrEarlierStatement) || c.statementTimeout != nil
	c.hasOwnCancellation = errors.Is(err, context.Canceled) && !mayComeFromSession
}

// noteStatementTimeout is called after a handler has failed. After a statement's timeout, later statements look
// cancelled, and the handler may answer that with a bare cancellation, or with a nack and no error.
func (m *Member) noteStatementTimeout() {
	if timeout := m.transaction.Session.Timeout(); timeout != nil {
		m.Call.statementTimeout = timeout
	}
}

// isCancelled reports whether the call's context is cancelled, or its handler is being stopped. In a shutdown, a preset
// cancels the message only after some seconds.
func (c *Call) isCancelled() bool {
	return errors.Is(c.Context.Err(), context.Canceled) ||
		errors.Is(msgstate.SubscriptionOf(c.Context).Err(), context.Canceled)
}

// loudError has the text of its error, and matches everything that this error matches, except for context.Canceled. It
// has no Unwrap method, through which errors.Is would find the cancellation.
type loudError struct{ error }

func (e loudError) Is(target error) bool {
	return target != context.Canceled && errors.Is(e.error, target)
}

func (e loudError) As(target any) bool { return errors.As(e.error, target) }
