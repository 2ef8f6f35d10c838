package process

import (
	"database/sql"
	"slices"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/pool/session"
)

// consumer is what the inbox has learned about a handler. Each finding saves a later event a repeated transaction or a round
// trip, and no guarantee depends on it. It is safe for concurrent use.
type consumer struct {
	guarded   atomic.Bool                        // it continues after failed statements, so each statement gets a savepoint
	isolation atomic.Pointer[sql.IsolationLevel] // nil until a snapshot was too old for it; then it also avoids batches

	outlastsIdleLimit   atomic.Bool // see learnIdleLimit
	beginsWithSavepoint atomic.Bool
	cautiousCallsLeft   atomic.Int32
}

func (p *Processor) consumerOf(w *Work) *consumer {
	c, ok := p.consumers.Load(w.Consumer)
	if !ok {
		c, _ = p.consumers.LoadOrStore(w.Consumer, new(consumer))
	}

	return c.(*consumer)
}

// adapt changes the next transaction of an event whose handler has failed only because it is not on a pool, and reports whether
// it has changed anything. refused has the isolation levels that were tried.
//
// Such a handler may catch an error, such as a unique violation, and continue although PostgreSQL has aborted the transaction. Or it
// may read from a snapshot that is too old, see [session.IsolationError].
func (p *Processor) adapt(w *Work, refused *[]sql.IsolationLevel) bool {
	s := w.transaction.session
	if s == nil {
		return false
	}

	if w.transaction.hitIdleLimit() {
		return true
	}

	if s.NeedsGuards() && !w.guarded {
		w.guarded = true

		return true
	}

	needed := s.NeededIsolation()
	if needed == sql.LevelDefault {
		return false
	}

	if *refused = append(*refused, w.transaction.isolation); slices.Contains(*refused, needed) {
		needed, w.isolationIsFinal = sql.LevelSerializable, true
		p.Advice.WarnAt(advice.Polling, w.Event.Event, nil)
	}

	w.isolation = needed
	p.learnIsolation(w, needed)

	return true
}

// learnGuards follows a commit. Guards cost two round trips for each statement, so a consumer keeps them only if they have helped.
func (p *Processor) learnGuards(w *Work) {
	if w.guarded && !w.consumer.guarded.Swap(true) {
		p.DB.Settings.Logger.Info("Inbox now sets a savepoint for each statement of a handler that continues after failed statements; "+
			"avoiding the failure, for example with ON CONFLICT, is faster", w.LogFields())
	}
}

// learnIsolation sets the level for a consumer's next events. sql.LevelDefault only takes the consumer out of batches.
func (p *Processor) learnIsolation(w *Work, level sql.IsolationLevel) {
	if before := w.consumer.isolation.Load(); before != nil && (level == sql.LevelDefault || level == *before) ||
		!w.consumer.isolation.CompareAndSwap(before, &level) {
		return
	}

	p.DB.Settings.Logger.Info("Inbox now runs a handler without batches and at this isolation level, because it would read from an outdated "+
		"snapshot; WithConsumerTxOptions sets a level from the start", w.LogFields().Add(watermill.LogFields{"isolation": level.String()}))
}

// txOptions returns the options of an event's transaction, and whether the inbox has chosen them.
func (p *Processor) txOptions(w *Work) (opts *sql.TxOptions, adapted bool) {
	level := w.isolation
	if learned := w.consumer.isolation.Load(); learned != nil && level == sql.LevelDefault {
		level = *learned
	}

	if level != sql.LevelDefault {
		return &sql.TxOptions{Isolation: level}, true
	}

	return p.configuredOptions(w), false
}

func (p *Processor) configuredOptions(w *Work) *sql.TxOptions {
	if opts, ok := p.ConsumerOptions[w.Consumer]; ok {
		return opts
	}

	return p.Options
}

// cautiousCalls is for how many calls a consumer's batches set savepoints after its handler has needed a savepoint. Omitting them
// again risks one failed batch, which wastes far fewer calls.
const cautiousCalls = 1000

// learnSavepoints follows a call that has succeeded. A failing handler ends its batch with or without savepoints.
func (c *consumer) learnSavepoints(use session.SavepointUse, inBatch bool) {
	if !inBatch {
		c.beginsWithSavepoint.Store(use.First)
	}

	if use.Needed {
		c.cautiousCallsLeft.Store(cautiousCalls)
	} else if c.cautiousCallsLeft.Load() > 0 {
		c.cautiousCallsLeft.Add(-1)
	}
}
