package store

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// spaceProbeBytes is the size of the probe's message after a "disk full" error. A small row would fit into an existing page.
const spaceProbeBytes = 256 << 10

// probeKind says how thorough a probe is.
type probeKind uint8

const (
	quickProbe probeKind = iota // does not wait for SQLite's other writer, and then proves nothing
	writeProbe
	spaceProbe // writes spaceProbeBytes
)

// probe returns why the inbox cannot write, or nil if there is no evidence of an outage.
func (o *Outages) probe(ctx context.Context, kind probeKind) error {
	ctx, cancel := context.WithTimeout(ctx, o.db.Timing.ProbeTimeout)
	defer cancel()

	for tries := o.db.Pool.Stats().Idle; ; tries-- {
		err := o.probeOnce(ctx, kind)
		if errors.Is(err, ErrUnsafeSetup) || errors.Is(err, errPoolClosed) || errors.Is(err, ErrPoolInUse) && ctx.Err() != nil { // the server was never asked
			return nil
		}

		// After a restart or failover, every idle connection may be useless. Each try discards the connection that it used.
		stale := errors.As(err, new(*Failure)) || o.db.Engine.ClassifyError(err) == Outage
		if !stale || o.db.isBackendLost(err) || tries <= 0 || ctx.Err() != nil {
			return err
		}
	}
}

// probeOnce counts a sharded inbox as available if it can list its shards. The outage of a shard ends when the shard is replaced.
func (o *Outages) probeOnce(ctx context.Context, kind probeKind) error {
	if o.db.IsSharded() {
		if _, err := o.db.cluster.readTopology(ctx, 0); err != nil || o.db.HasShards() || o.db.IsRetired() {
			return err
		}
	}

	return o.tryWriting(ctx, kind)
}

// CheckWritable is the probe for readiness checks. Another transaction's lock does not make the inbox unready.
func (o *Outages) CheckWritable(ctx context.Context) error {
	kind := quickProbe
	if o.unavailable.Load() {
		kind = spaceProbe
	}

	if err := o.tryWriting(ctx, kind); o.db.Engine.ClassifyError(err) != Locked {
		return err
	}

	return nil
}

// errProbed ends a successful probe with a rollback.
var errProbed = errors.New("the probe has succeeded")

// tryWriting stores a made-up event and rolls it back, so it meets the obstacles that a real event would meet. With synchronous
// replication it rolls back to a savepoint and commits, which waits for the standby.
func (o *Outages) tryWriting(ctx context.Context, kind probeKind) error {
	err := o.db.inTx(ctx, Limits{Lock: time.Second}, func(tx *Tx) error {
		if _, err := tx.Exec(ctx, "SAVEPOINT inbox_probe"); err != nil {
			return err
		}

		if err := o.writeProbeEvent(ctx, tx, kind); err != nil || !tx.Replicated {
			return cmp.Or(err, errProbed)
		}

		_, err := tx.Exec(ctx, "ROLLBACK TO SAVEPOINT inbox_probe")

		return err
	})

	switch {
	case errors.Is(err, errProbed), o.db.Engine.ClassifyError(err) == Conflict: // a conflict proves that another transaction writes
		return nil
	case errors.Is(err, ErrNotMigrated), errors.Is(err, errForbidden): // package schema reports these; an operator's role needs no INSERT
		return nil
	default:
		return err
	}
}

func (o *Outages) writeProbeEvent(ctx context.Context, tx *Tx, kind probeKind) error {
	event := identity.Event{Consumer: "inbox", Source: "probe", ID: uuid.NewString()}
	key := identity.KeyOf(event)

	data := []byte{0}
	if kind == spaceProbe {
		data = make([]byte, spaceProbeBytes)
		_, _ = rand.Read(data) // incompressible
	}

	// After a read, SQLite reports another writer at once instead of waiting.
	if o.db.Engine.OneWriter() && kind == quickProbe {
		if _, err := o.db.Ledger.Record(ctx, tx, key, false); err != nil {
			return err
		}
	}

	if _, err := o.db.Ledger.StoreEvents(ctx, tx, []Event{{Event: event, Key: key, ShardKey: o.db.HomeKey()}}); err != nil {
		return err
	}

	if _, err := o.db.Ledger.StoreOutputs(ctx, tx, key, data); err != nil {
		return err
	}

	if err := o.db.Ledger.StoreProbeMessage(ctx, tx, key, data); err != nil {
		return err
	}

	_, err := o.db.Ledger.Record(ctx, tx, key, false) // sets tx.Replicated

	return err
}
