package store

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jmoiron/sqlx"
)

// StepKeeper keeps the result of a step. Without a connection of its own, it takes one when there is something to keep.
type StepKeeper struct {
	db   *DB
	conn *sqlx.Conn
}

// StepKeeper returns a StepKeeper. If the caller is in a transaction, it has a connection of its own from now on, so that it need
// not wait when there is something to keep.
func (db *DB) StepKeeper(ctx context.Context, inTx bool) (*StepKeeper, error) {
	if !inTx {
		return &StepKeeper{db: db}, nil
	}

	if db.Engine.OneWriter() {
		return nil, fmt.Errorf("the middleware's transaction blocks other writers on %s: use Inbox.Subscriber, and call Once outside transactions", db.Engine.Name())
	}

	tooFew := errors.New("the pool has no second connection to save the result: allow two connections per running handler (SetMaxOpenConns)")
	if db.Pool.Stats().MaxOpenConnections == 1 {
		return nil, tooFew
	}

	ctx, cancel := context.WithTimeoutCause(ctx, db.Timing.Reserve, tooFew)
	defer cancel()

	conn, err := db.connect(ctx)
	if err != nil && context.Cause(ctx) != nil {
		err = context.Cause(ctx)
	}

	return &StepKeeper{db, conn}, err
}

// keepTimeout limits an attempt to keep a result, in case the server does not answer.
const keepTimeout = 30 * time.Second

// Keep keeps the result of a step, unless the event is finished: no attempt would read the result, and the event may have been
// erased. A caller that has outlived its lease sets unleased, so that Keep waits for a concurrent erasure.
func (k *StepKeeper) Keep(ctx context.Context, event Event, step string, result []byte, unleased bool) error {
	attempt := func(run func(ctx context.Context, l Limits, fn func(tx *Tx) error) error) error {
		ctx, cancel := context.WithTimeout(ctx, keepTimeout)
		defer cancel()

		return run(ctx, Limits{Writes: true, ShardKey: event.ShardKey}, func(tx *Tx) error {
			if finished, err := tx.isFinished(ctx, event, unleased); finished || err != nil {
				return err
			}

			return k.db.Ledger.KeepStep(ctx, tx, event.Key, step, append([]byte{}, result...)) // never NULL
		})
	}

	if k.conn != nil {
		err := attempt(k.writeOnConn)
		k.conn = nil

		if err == nil {
			return nil
		}
	}

	return k.db.Outages.For(event.ShardKey).Hold(ctx, func() error { return attempt(k.db.Within) })
}

// isFinished reports whether an event is processed and has no stored message.
func (tx *Tx) isFinished(ctx context.Context, event Event, lockMessage bool) (bool, error) {
	if stored, err := tx.db.Ledger.HasMessage(ctx, tx, event.Key, lockMessage); stored || err != nil {
		return false, err
	}

	record, err := tx.db.Ledger.Record(ctx, tx, event.Key, false)

	return record.Processed, err
}

// writeOnConn runs a transaction on the connection, and then returns that to the pool.
func (k *StepKeeper) writeOnConn(ctx context.Context, l Limits, fn func(tx *Tx) error) error {
	tx, err := k.db.beginOn(ctx, k.conn, "", readCommitted, &l)
	if err != nil {
		return err
	}

	return tx.do(ctx, fn)
}

// Close returns the connection if it was not needed.
func (k *StepKeeper) Close() {
	if k.conn != nil {
		_ = k.conn.Close()
	}
}

// ReadSteps returns the kept results of an event, in a transaction of its own. It waits for the end of an outage.
func (db *DB) ReadSteps(ctx context.Context, event Event) (kept []Step, err error) {
	read := func(tx *Tx) (err error) {
		kept, err = db.Ledger.Steps(ctx, tx, event.Key)

		return err
	}

	err = db.Outages.For(event.ShardKey).Hold(ctx, func() error {
		return db.Retry(func() error { return db.inTx(ctx, Limits{ShardKey: event.ShardKey}, read) }, nil)
	})

	return kept, err
}
