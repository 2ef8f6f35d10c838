package store

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox/internal/identity"
)

const (
	probeTimeout = 10 * time.Second // enough for a serverless database to wake up

	// spaceProbeBytes is the size of the probe's message after a "disk full" error. A small row would fit into an existing page.
	spaceProbeBytes = 256 << 10
)

// probe returns why the inbox cannot write, or nil if there is no evidence of an outage.
func (o *Outages) probe(ctx context.Context, needsSpace bool) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	for tries := o.db.Pool.Stats().Idle; ; tries-- {
		err := o.tryWriting(ctx, needsSpace)
		if errors.Is(err, errPoolClosed) || errors.Is(err, ErrPoolInUse) && ctx.Err() != nil { // the server was never asked
			return nil
		}

		// After a restart or failover, every idle connection may be useless. Each try discards the connection that it used.
		stale := errors.As(err, new(*Failure)) || o.db.Engine.ClassifyError(err) == Outage
		if !stale || tries <= 0 || ctx.Err() != nil {
			return err
		}
	}
}

// CheckWritable is the probe for readiness checks. Another transaction's lock does not make the inbox unready.
func (o *Outages) CheckWritable(ctx context.Context) error {
	if err := o.tryWriting(ctx, o.unavailable.Load()); o.db.Engine.ClassifyError(err) != Locked {
		return err
	}

	return nil
}

// tryWriting stores a made-up event, rolls back to a savepoint and commits. No row remains, but the transaction meets every
// obstacle that a real event would meet, including the wait for a synchronous standby.
func (o *Outages) tryWriting(ctx context.Context, needsSpace bool) error {
	err := o.db.inTx(ctx, Limits{Lock: time.Second}, func(tx *Tx) error {
		if _, err := tx.Exec(ctx, "SAVEPOINT inbox_probe"); err != nil {
			return err
		}

		if err := o.writeProbeEvent(ctx, tx, needsSpace); err != nil && !errors.Is(err, errForbidden) { // an operator's role may lack privileges
			return err
		}

		_, err := tx.Exec(ctx, "ROLLBACK TO SAVEPOINT inbox_probe")

		return err
	})

	if errors.Is(err, ErrNotMigrated) || o.db.Engine.ClassifyError(err) == Conflict { // reported elsewhere; another writer is active
		return nil
	}

	return err
}

func (o *Outages) writeProbeEvent(ctx context.Context, tx *Tx, needsSpace bool) error {
	event := identity.Event{Consumer: "inbox", Source: "probe", ID: uuid.NewString()}
	key := identity.KeyOf(event)

	data := []byte{0}
	if needsSpace {
		data = make([]byte, spaceProbeBytes)
		_, _ = rand.Read(data) // incompressible
	}

	// After a read, SQLite reports another writer at once instead of waiting. That writer proves nothing about free space.
	if o.db.Engine.OneWriter() && !needsSpace {
		if _, err := o.db.Ledger.Record(ctx, tx, key, false); err != nil {
			return err
		}
	}

	if _, err := o.db.queueStatements.StoreEvents(ctx, tx, []Event{{Event: event, Key: key}}); err != nil {
		return err
	}

	if _, err := o.db.Ledger.StoreOutputs(ctx, tx, key, data); err != nil {
		return err
	}

	_, err := o.db.queueStatements.StoreMessages(ctx, tx, key, Lease{}, data, []Message{{Key: key, Size: len(data)}})

	return err
}
