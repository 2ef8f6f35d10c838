package process

import (
	"database/sql"
	"sync/atomic"
	"time"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/pool/session"
)

// Code that was written for a connection pool can fail only because it runs in one transaction. The inbox then repeats
// the transaction with other settings, and remembers them for the consumer's next events.

// consumer is what the inbox has learned about a handler. Each finding saves a later event a repeated transaction or a
// round trip, and no guarantee depends on it. It is safe for concurrent use.
type consumer struct {
	// guarded is set if the handler continues after failed statements. Each statement then gets a savepoint.
	guarded         atomic.Bool
	isolation       atomic.Pointer[sql.IsolationLevel] // nil until the handler has needed a newer snapshot
	serverIsolation atomic.Pointer[sql.IsolationLevel] // see chooseBatchIsolation

	reads, needsGapLocks, avoidsBatches, hasUnseenBatches atomic.Bool // see learnForBatches

	// turn is how long the handler's goroutines wait for each other's transactions, as a time.Duration.
	turn                atomic.Int64
	publishes           atomic.Bool  // the handler has used inbox.Publisher
	outlastsIdleLimit   atomic.Bool  // see learnIdleLimit
	hasDeadlocked       atomic.Bool  // see deadlockWatch
	mayBlockFor         atomic.Int64 // how long a handler may block others, as a time.Duration; see deadlockWatch
	beginsWithSavepoint atomic.Bool  // the handler begins with a savepoint, so the claim sets it in advance
	cautiousCallsLeft   atomic.Int32 // see cautiousCalls

	throttle throttle
}

// settings are the transaction settings that the inbox has chosen for one event.
type settings struct {
	longTurns bool               // the handler's goroutines wait longer for each other's transactions
	guarded   bool               // each statement gets a savepoint
	isolation sql.IsolationLevel // sql.LevelDefault if none was chosen
	patience  time.Duration      // see [session.Session.Patience]
	polled    bool               // the handler has kept repeating a read at SERIALIZABLE

	rolledBack bool // a deadlockWatch has ended an earlier transaction
}

func (p *Processor) consumerOf(c *Call) *consumer {
	found, ok := p.consumers.Load(c.Event.Consumer)
	if !ok {
		found, _ = p.consumers.LoadOrStore(c.Event.Consumer, new(consumer))
	}

	return found.(*consumer)
}

// adaptSettings changes the settings of a call after its transaction t has failed, and reports whether other settings
// may help.
//
// The handler may have caught an error, such as a unique violation, and continued although PostgreSQL had aborted the
// transaction. Or it may have read from a snapshot that is too old, see [session.IsolationError].
func (p *Processor) adaptSettings(c *Call, t *Transaction) bool {
	if t.Session == nil {
		return false
	}

	if t.wasCutShort() {
		return true
	}

	s := &c.settings

	if t.Session.NeedsLongerTurns() && !s.longTurns {
		s.longTurns = true

		// The limit for later events is derived from this event's duration. The longest limit would be costly, because
		// a nested transaction that waits for another goroutine stalls until the limit has passed.
		longest := p.DB.Timing.LongTurn
		limit := min(longest/10+2*time.Since(t.began), longest)

		previous := c.consumer.turn.Swap(int64(limit))
		if previous == 0 {
			p.DB.Settings.Logger.Info("Inbox repeats a handler whose goroutines have overlapping transactions, "+
				"and now runs these transactions one after another", c.Event.LogFields())
		}

		return true
	}

	if t.Session.NeedsGuards() && !s.guarded {
		s.guarded = true

		return true
	}

	needed := t.Session.NeededIsolation()
	if needed == sql.LevelDefault {
		return false
	}

	if s.polled && needed == sql.LevelSerializable {
		p.Advice.WarnAt(advice.Polling, c.Event.Event, nil)
	}

	s.isolation = needed
	s.patience = t.Session.Patience()
	s.polled = t.isolation == sql.LevelSerializable
	p.learnIsolation(c, needed)

	return true
}

// learnGuards is called after a successful transaction. Guards, the savepoints around single statements, cost two round
// trips for each statement, so a consumer keeps them only if they have helped.
func (p *Processor) learnGuards(c *Call) {
	if !c.settings.guarded {
		return
	}

	wasGuarded := c.consumer.guarded.Swap(true)
	if !wasGuarded {
		p.DB.Settings.Logger.Info("Inbox now sets a savepoint for each statement of a handler that continues after "+
			"failed statements; avoiding the failure, for example with ON CONFLICT, is faster", c.Event.LogFields())
	}
}

// HasPublished reports whether the call's consumer has given a message to inbox.Publisher.
func (c *Call) HasPublished() bool { return c.consumer.publishes.Load() }

// cautiousCalls is the number of calls for which a consumer's batches set savepoints after its handler has needed a
// savepoint. Omitting savepoints again risks one failed batch, which wastes far fewer calls.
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
