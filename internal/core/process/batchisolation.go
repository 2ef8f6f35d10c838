package process

import (
	"context"
	"database/sql"
	"slices"

	"github.com/watermill-inbox/inbox/internal/pool/session"
)

// At REPEATABLE READ, the default of MySQL and MariaDB, the later members of a batch would read from the snapshot of
// the first member. Unless the user has set a level, a batch therefore gets another level, according to what its
// handler has done so far:
//
//	the handler                        its batches
//	does not read                      run at SERIALIZABLE, which then adds no locks
//	reads, and needs no gap locks      run at READ COMMITTED
//	reads, and needs gap locks         are given up, and its events run alone
//
// chooseBatchIsolation sets the level before a batch. learnForBatches collects the facts after each transaction, and
// decides when to give up batches.

// chooseBatchIsolation replaces the server's REPEATABLE READ for a batch, whose later members would read from the
// snapshot of the first. It asks for the server's level once per consumer.
func (t *Transaction) chooseBatchIsolation(ctx context.Context) error {
	keeper, keepsSnapshot := t.p.DB.Engine.(session.SnapshotKeeper)
	hasLevel := t.options != nil && t.options.Isolation != sql.LevelDefault
	if len(t.Members) == 1 || !keepsSnapshot || hasLevel {
		return nil
	}

	serverLevel, err := t.serverIsolation(ctx, keeper)
	if err != nil || serverLevel != sql.LevelRepeatableRead {
		return err
	}

	reads := func(m *Member) bool { return m.Call.consumer.reads.Load() }
	needsGapLocks := func(m *Member) bool { return m.Call.consumer.needsGapLocks.Load() }

	// Without reads, SERIALIZABLE adds no locks, and no statement forces a repetition of the handler at another level.
	t.isolation = sql.LevelSerializable
	if slices.ContainsFunc(t.Members, reads) && !slices.ContainsFunc(t.Members, needsGapLocks) {
		t.isolation = sql.LevelReadCommitted
	}

	t.options = &sql.TxOptions{Isolation: t.isolation}

	return nil
}

// serverIsolation returns the server's default isolation level. The consumer remembers the answer.
func (t *Transaction) serverIsolation(ctx context.Context, keeper session.SnapshotKeeper) (sql.IsolationLevel, error) {
	known := &t.first.Call.consumer.serverIsolation
	if known.Load() == nil {
		tx, err := t.p.DB.Begin(ctx, nil)
		if err != nil {
			return sql.LevelDefault, err
		}

		level, err := keeper.DefaultIsolation(ctx, tx)
		tx.End(err)
		if err != nil {
			return sql.LevelDefault, err
		}

		known.Store(&level)
	}

	return *known.Load(), nil
}

// learnForBatches decides after a transaction whether the consumer can keep using batches. SERIALIZABLE adds locks only
// to reads, so a handler that needs gap locks keeps its batches unless it also reads. Outside a batch, the server's
// default level may be enough for such a handler.
func (t *Transaction) learnForBatches() {
	m := t.running.Load()
	if _, keeps := t.p.DB.Engine.(session.SnapshotKeeper); !keeps || m == nil {
		return
	}

	c := m.Call
	logger := t.p.DB.Settings.Logger

	needsGapLocks, hasRead := t.Session.LocksAndReads()
	if needsGapLocks && !c.consumer.needsGapLocks.Load() {
		c.consumer.needsGapLocks.Store(true)
	}

	if hasRead && !c.consumer.reads.Load() {
		c.consumer.reads.Store(true)
	}

	switch {
	case !t.Store.Batch: // the findings below concern only batches
	case t.isUnfitForBatch(c, hasRead):
		wasKnown := c.consumer.avoidsBatches.Swap(true)
		if !wasKnown {
			logger.Info("Inbox now runs a handler without batches, "+
				"in which its reads would be outdated or take locks", c.Event.LogFields())
		}
	case t.isolation == sql.LevelSerializable && t.Session.IsExposed():
		wasKnown := c.consumer.hasUnseenBatches.Swap(true)
		if !wasKnown {
			logger.Info("Inbox runs a handler's batches at SERIALIZABLE, "+
				"because it cannot see the statements on a sql.Tx; any reads block other requests' writes",
				c.Event.LogFields())
		}
	}
}

// isUnfitForBatch reports whether the batch t has shown that the handler of c must run alone.
func (t *Transaction) isUnfitForBatch(c *Call, hasRead bool) bool {
	if t.hasChosenIsolation() { // the batch would need SERIALIZABLE, at which the handler's reads take locks
		return hasRead && c.consumer.needsGapLocks.Load()
	}

	return t.Session.NeededIsolation() != sql.LevelDefault // the configured level has proved unfit
}

// AvoidsBatches reports whether the call's consumer must run alone, because a batch would either read outdated rows or
// take additional locks.
func (c *Call) AvoidsBatches() bool {
	learned := c.consumer.isolation.Load()

	return c.consumer.avoidsBatches.Load() || (learned != nil && *learned == sql.LevelSerializable)
}
