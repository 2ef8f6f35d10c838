package process

import (
	"context"
	"database/sql"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/pool/session"
)

// Code that was written for a connection pool can fail only because it runs in one transaction. The inbox then repeats the
// transaction with other settings, and remembers them for the consumer's next events.

// consumer is what the inbox has learned about a handler. Each finding saves a later event a repeated transaction or a round
// trip, and no guarantee depends on it. It is safe for concurrent use.
type consumer struct {
	guarded         atomic.Bool                        // the handler continues after failed statements, so each statement gets a savepoint
	isolation       atomic.Pointer[sql.IsolationLevel] // nil until the handler has needed a newer snapshot; then it also avoids batches
	serverIsolation atomic.Pointer[sql.IsolationLevel] // see chooseBatchIsolation

	publishes           atomic.Bool  // the handler has used inbox.Publisher
	outlastsIdleLimit   atomic.Bool  // see learnIdleLimit
	hasDeadlocked       atomic.Bool  // see deadlockWatch
	mayBlockFor         atomic.Int64 // how long a handler may block others, as a time.Duration; see deadlockWatch
	beginsWithSavepoint atomic.Bool  // so the claim sets a savepoint in advance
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

// adapt changes the settings of a call after its transaction t has failed, and reports whether other settings may help.
//
// The handler may have caught an error, such as a unique violation, and continued although PostgreSQL had aborted the
// transaction. Or it may have read from a snapshot that is too old, see [session.IsolationError].
func (p *Processor) adapt(c *Call, t *Transaction) bool {
	if t.Session == nil {
		return false
	}

	if t.wasCutShort() {
		return true
	}

	s := &c.settings

	if t.Session.NeedsLongerTurns() && !s.longTurns {
		s.longTurns = true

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

	s.isolation, s.patience, s.polled = needed, t.Session.Patience(), t.isolation == sql.LevelSerializable
	p.learnIsolation(c, needed)

	return true
}

// learnGuards follows a successful transaction. Guards cost two round trips for each statement, so a consumer keeps them only
// if they have helped.
func (p *Processor) learnGuards(c *Call) {
	if c.settings.guarded && !c.consumer.guarded.Swap(true) {
		p.DB.Settings.Logger.Info("Inbox now sets a savepoint for each statement of a handler that continues after failed statements; "+
			"avoiding the failure, for example with ON CONFLICT, is faster", c.Event.LogFields())
	}
}

// chooseBatchIsolation raises a batch from the server's REPEATABLE READ to SERIALIZABLE, because its later members would read from
// the snapshot of the first. It asks for the server's level once per consumer.
func (t *Transaction) chooseBatchIsolation(ctx context.Context) error {
	keeper, ok := t.p.DB.Engine.(session.SnapshotKeeper)
	if len(t.Members) == 1 || !ok || t.options != nil && t.options.Isolation != sql.LevelDefault {
		return nil
	}

	known := &t.Members[0].Call.consumer.serverIsolation
	if known.Load() == nil {
		tx, err := t.p.DB.Begin(ctx, nil)
		if err != nil {
			return err
		}

		level, err := keeper.DefaultIsolation(ctx, tx)
		if tx.End(err); err != nil {
			return err
		}

		known.Store(&level)
	}

	if *known.Load() == sql.LevelRepeatableRead {
		t.options, t.isolation = &sql.TxOptions{Isolation: sql.LevelSerializable}, sql.LevelSerializable
	}

	return nil
}

// learnFromBatch follows a transaction. A handler that has needed another level in a batch may need no other level alone.
func (t *Transaction) learnFromBatch(cause error) {
	if cause != nil && t.Store.Batch && t.Session.NeededIsolation() != sql.LevelDefault {
		t.p.AvoidBatches(t.running.Load().Call)
	}
}

// AvoidBatches makes the consumer of a call run its events alone, at their usual isolation level.
func (p *Processor) AvoidBatches(c *Call) { p.learnIsolation(c, sql.LevelDefault) }

// AvoidsBatches reports whether the call's consumer has needed a newer snapshot than a batch can give it.
func (c *Call) AvoidsBatches() bool { return c.consumer.isolation.Load() != nil }

// HasPublished reports whether the call's consumer has given a message to inbox.Publisher.
func (c *Call) HasPublished() bool { return c.consumer.publishes.Load() }

// learnIsolation raises the level at which a consumer's next events begin. The session judges each of them again, because a
// handler may take another path.
func (p *Processor) learnIsolation(c *Call, level sql.IsolationLevel) {
	if before := c.consumer.isolation.Load(); before != nil && level <= *before || !c.consumer.isolation.CompareAndSwap(before, &level) {
		return
	}

	p.DB.Settings.Logger.Info("Inbox now runs a handler without batches and at this isolation level, because it could read from an outdated "+
		"snapshot; WithConsumerTxOptions sets a level from the start", c.Event.LogFields().Add(watermill.LogFields{"isolation": level.String()}))
}

// NoteUnfitIsolation implements [session.Handler].
func (tx *Tx) NoteUnfitIsolation(kept sql.IsolationLevel) {
	warning := advice.OutdatedSnapshot
	if kept == sql.LevelSerializable {
		warning = advice.Polling
	}

	tx.transaction.p.Advice.WarnAt(warning, tx.Call.Event.Event, nil)
}

// txOptions returns the options for a call's transaction. chosen is their isolation level if the inbox has chosen it, and
// otherwise sql.LevelDefault.
func (p *Processor) txOptions(c *Call) (opts *sql.TxOptions, chosen sql.IsolationLevel) {
	chosen = c.settings.isolation
	if learned := c.consumer.isolation.Load(); learned != nil && chosen == sql.LevelDefault {
		chosen = *learned
	}

	if chosen != sql.LevelDefault {
		return &sql.TxOptions{Isolation: chosen}, chosen
	}

	return p.ConfiguredOptions(c), chosen
}

// ConfiguredOptions returns the transaction options that the user has set for a call's consumer, or nil.
func (p *Processor) ConfiguredOptions(c *Call) *sql.TxOptions {
	if opts, ok := p.ConsumerOptions[c.Event.Consumer]; ok {
		return opts
	}

	return p.Options
}

// cautiousCalls is the number of calls for which a consumer's batches set savepoints after its handler has needed a savepoint.
// Omitting savepoints again risks one failed batch, which wastes far fewer calls.
const cautiousCalls = 1000

// learnSavepoints follows a successful call. A failing handler ends its batch with or without savepoints.
func (c *consumer) learnSavepoints(use session.SavepointUse, inBatch bool) {
	if !inBatch && c.beginsWithSavepoint.Load() != use.First { // a store would make the processors compete for the cache line
		c.beginsWithSavepoint.Store(use.First)
	}

	if use.Needed {
		c.cautiousCallsLeft.Store(cautiousCalls)
	} else if c.cautiousCallsLeft.Load() > 0 {
		c.cautiousCallsLeft.Add(-1)
	}
}
