package process

import (
	"sync"
	"sync/atomic"

	"github.com/watermill-inbox/inbox/internal/core/isolation"
	"github.com/watermill-inbox/inbox/internal/core/lesson"
	"github.com/watermill-inbox/inbox/internal/core/throttle"
	"github.com/watermill-inbox/inbox/internal/pool/session"
)

// consumer is what the inbox has learned about a handler. Each finding saves a later event a repeated transaction or a
// round trip, and no guarantee depends on it. It is safe for concurrent use.
type consumer struct {
	// guarded is set if the handler continues after failed statements. Each statement then gets a savepoint.
	guarded atomic.Bool

	// turn is how long the handler's goroutines wait for each other's transactions, as a time.Duration.
	turn                atomic.Int64
	publishes           atomic.Bool  // the handler has used inbox.Publisher
	outlastsIdleLimit   atomic.Bool  // the server has ended an idle transaction, see learnIdleLimit
	hasDeadlocked       atomic.Bool  // a rollback has freed the handler from a deadlock, see deadlockWatch
	mayBlockFor         atomic.Int64 // how long a handler may block others, as a time.Duration; see deadlockWatch
	beginsWithSavepoint atomic.Bool  // the handler begins with a savepoint, so the claim sets it in advance
	cautiousCallsLeft   atomic.Int32 // batches omit savepoints once this is 0, see cautiousCalls

	recalled sync.Once                     // see recallLesson
	saved    atomic.Pointer[lesson.Lesson] // the lesson when it was last read or saved

	isolation isolation.Needs
	throttle  throttle.Throttle
}

func (p *Processor) consumerOf(c *Call) *consumer {
	found, ok := p.consumers.Load(c.Event.Consumer)
	if !ok {
		found, _ = p.consumers.LoadOrStore(c.Event.Consumer, new(consumer))
	}

	return found.(*consumer)
}

// HasPublished reports whether the call's consumer has given a message to inbox.Publisher.
func (c *Call) HasPublished() bool { return c.consumer.publishes.Load() }

// IsThrottled reports whether the call's consumer is limited because of conflicts. A batch would evade that limit.
func (c *Call) IsThrottled() bool { return !c.consumer.throttle.IsOpen() }

// NoteBatched records that a batch has processed the call's event, which lowers its consumer's share of conflicts.
func (c *Call) NoteBatched() { c.consumer.throttle.Repay() }

// cautiousCalls is the number of calls for which a consumer's batches set savepoints after its handler has needed a
// savepoint. Otherwise batches omit the savepoints of the handler's own transactions. Omitting them again risks one
// failed batch, which wastes far fewer calls.
const cautiousCalls = 1000

// learnSavepoints records how a successful call has used savepoints. Failed calls do not count. A failing handler ends
// its batch with or without savepoints.
func (c *consumer) learnSavepoints(use session.SavepointUse, inBatch bool) {
	// Storing an unchanged value would make the processors compete for the cache line.
	if !inBatch && c.beginsWithSavepoint.Load() != use.First {
		c.beginsWithSavepoint.Store(use.First)
	}

	if use.Needed {
		c.cautiousCallsLeft.Store(cautiousCalls)
	} else if c.cautiousCallsLeft.Load() > 0 {
		c.cautiousCallsLeft.Add(-1)
	}
}
