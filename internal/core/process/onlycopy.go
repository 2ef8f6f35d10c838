package process

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/base/timing"
)

// Some subscribers keep no copy of a message, at least in a shutdown; see [msgstate.IsOnlyCopy]. The end of such a
// message's context is no reason to give it up:
//
//   - It waits for the database until its handler is stopped, see [WaitingContextOf].
//   - Each run of its handler gets a live context, and a whole grace period.
//   - A handler that returns nil commits.
//   - A failure reaches the poison queue, even after an interruption.

// WaitingContextOf returns the context that limits a message's waits for the database. That is the message's own
// context, unless the message is the only copy. A Timeout in front of the inbox still ends the waits.
func WaitingContextOf(ctx context.Context) context.Context {
	if !isPatient(ctx) {
		return ctx
	}

	return untilStopped(ctx)
}

// untilStopped returns a context with the values of a message's context, which ends only with its subscription.
func untilStopped(ctx context.Context) context.Context {
	return Values{Context: msgstate.SubscriptionOf(ctx), Of: context.WithoutCancel(ctx)}
}

func isPatient(ctx context.Context) bool {
	return msgstate.IsOnlyCopy(ctx) && msgstate.EndsBefore(ctx, message.HandlerNameFromCtx(ctx))
}

// noteSubscriber is called at the beginning of a call. A subscriber of the inbox stores its message instead of losing it.
func (c *Call) noteSubscriber() {
	c.isOnlyCopy = !c.IsDispatched() && !c.Nested && msgstate.IsOnlyCopy(c.Context)

	c.Waiting = c.Context
	if c.isOnlyCopy {
		c.Waiting = WaitingContextOf(c.Context)
	}
}

// OutlastsShutdown reports whether the call keeps its place in a queue after its handler was stopped.
func (c *Call) OutlastsShutdown() bool { return c.isOnlyCopy && isPatient(c.Context) }

// beginOwnGrace is called right before the handler of the only copy, however long that message has waited.
func (p *Processor) beginOwnGrace(c *Call) {
	// In a bubble of testing/synctest, the clock stands still during Router.Close, whose mutexes block other goroutines.
	// A handler that waits for the end of its context would wait for ever.
	if msgstate.SubscriberOf(c.Context).IsGoChannel && timing.IsFake() {
		return
	}

	p.restartGrace(c)
}
