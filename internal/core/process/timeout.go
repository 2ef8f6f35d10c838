package process

import (
	"context"
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox/internal/store/outage"
)

// Two options limit a call. inbox.WithHandlerTimeout limits the whole attempt, through the attempt's watchdog.
// inbox.WithTxTimeout limits each transaction, through the transaction's context.

// CheckTimeout returns an error if the attempt has exceeded inbox.WithHandlerTimeout. No transaction may begin then:
// the next attempt may be running, and a message that was not stored has no lease to fence this attempt.
func (c *Call) CheckTimeout() error {
	if err := c.Watchdog.Err(); err != nil {
		return &outage.Failure{Err: err, Origin: outage.FromHandler}
	}

	return nil
}

// txContext returns the context for the call's own transaction. Only the watchdog cancels it.
func (c *Call) txContext() context.Context {
	values := context.WithoutCancel(c.Context)
	if c.Watchdog == nil {
		return values
	}

	return Values{Context: c.Watchdog.Context(), Of: values}
}

// withTimeout returns ctx with the limit of inbox.WithTxTimeout.
func (p *Processor) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if p.Timeout == 0 {
		return ctx, func() {}
	}

	return context.WithTimeoutCause(ctx, p.Timeout, txTimeoutError(p.Timeout))
}

// txTimeoutError says that a transaction has reached this limit. Every transaction needs the error in advance, so its
// text is only formatted on demand.
type txTimeoutError time.Duration

func (e txTimeoutError) Error() string {
	return fmt.Sprintf("WithTxTimeout(%s) ended the transaction: %v", time.Duration(e), e.Unwrap())
}

func (txTimeoutError) Unwrap() error { return context.DeadlineExceeded }

// explainHandlerError adds the transaction's timeout to a handler's error, which may only say that the connection is
// closed, or that a context is cancelled. Without that timeout, a cancellation is the handler's own.
func (c *Call) explainHandlerError(ctx context.Context, err error) error {
	if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) {
		<-ctx.Done() // the handler's context has a separate timer, which may have fired first
	}

	if ctx.Err() == nil || c.Watchdog.Err() != nil {
		c.noteOwnCancellation(err)

		return err
	}

	return fmt.Errorf("%w: %w", context.Cause(ctx), err)
}

// Values is a context with the deadline and the cancellation of Context. It looks values up in Of, and then in Context.
type Values struct {
	context.Context
	Of context.Context
}

// Value implements [context.Context].
func (v Values) Value(key any) any {
	if value := v.Of.Value(key); value != nil {
		return value
	}

	return v.Context.Value(key)
}
