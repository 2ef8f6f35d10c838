package store

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Outages holds work while the database is unavailable. One waiting goroutine probes the database with backoff, and the other
// goroutines share its result. It is safe for concurrent use.
//
// Messages are held rather than nacked, because a broker would redeliver them at once and drop them at its delivery limit.
type Outages struct {
	db *DB

	needsProbe  atomic.Bool  // a probe must succeed before the next transaction begins
	needsSpace  atomic.Bool  // the disk may be full
	unavailable atomic.Bool  // the last probe failed
	ended       atomic.Int64 // recovered, in milliseconds since 1970, for readers without the token

	probing   chan struct{} // holds a token while a goroutine probes; guards the fields below
	succeeded time.Time     // when the last successful probe began
	began     time.Time     // of the current outage, or zero
	recovered time.Time     // when the last outage ended
	logged    time.Time
	backoff   time.Duration
}

const (
	firstProbeBackoff = 100 * time.Millisecond
	logEvery          = time.Minute
)

func newOutages(db *DB) *Outages {
	return &Outages{db: db, probing: make(chan struct{}, 1), backoff: firstProbeBackoff}
}

// IsUnavailable reports whether the last probe of the database, or of any shard, has failed.
func (o *Outages) IsUnavailable() bool {
	return o.unavailable.Load() || slices.ContainsFunc(o.db.KnownShards(), func(shard *DB) bool { return shard.Outages.unavailable.Load() })
}

// NeedsProbe reports whether work waits for a successful probe.
func (o *Outages) NeedsProbe() bool { return o.needsProbe.Load() }

// SinceOutage returns how long ago every process noticed the end of the last outage. Without an outage, that is many years.
func (o *Outages) SinceOutage() time.Duration {
	return time.Since(time.UnixMilli(o.ended.Load())) - o.db.Timing.ProbeTimeout - o.db.Timing.MaxProbeBackoff
}

// awaitRecovery waits until a probe that began after the call has succeeded. It returns when the last outage ended.
func (o *Outages) awaitRecovery(ctx context.Context) (recovered time.Time, err error) {
	called := time.Now()

	if o.takeToken(ctx) {
		defer o.returnToken()

		for ctx.Err() == nil && !o.probeSince(ctx, called) {
			Sleep(ctx, o.backoff)
			o.backoff = min(2*o.backoff, o.db.Timing.MaxProbeBackoff)
		}
	}

	if ctx.Err() == nil {
		return o.recovered, nil
	}

	err = fmt.Errorf("inbox: waiting for the database: %w", context.Cause(ctx))
	if o.unavailable.Load() { // otherwise the handler may have used up its own deadline
		err = excusedError{err}
	}

	return recovered, err
}

// checkHealth returns the result of one probe. It does not wait for the end of an outage.
func (o *Outages) checkHealth(ctx context.Context) health {
	called := time.Now()

	waiting, cancel := context.WithTimeout(ctx, 2*o.db.Timing.ProbeTimeout)
	defer cancel()

	if !o.unavailable.Load() && o.takeToken(waiting) {
		defer o.returnToken()

		if o.recovered.After(called) {
			return unavailable
		}

		if !o.unavailable.Load() {
			o.probeSince(ctx, called)
		}
	}

	if o.unavailable.Load() {
		return unavailable
	}

	return healthy
}

func (o *Outages) takeToken(ctx context.Context) bool {
	select {
	case o.probing <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (o *Outages) returnToken() { <-o.probing }

// probeSince probes unless a probe has succeeded since t, and reports whether the database is available. It needs the token.
func (o *Outages) probeSince(ctx context.Context, t time.Time) bool {
	if !o.succeeded.Before(t) {
		return true
	}

	start, kind := time.Now(), writeProbe
	if o.needsSpace.Swap(false) {
		kind = spaceProbe
	}

	err := o.probe(ctx, kind)
	if err != nil && kind == spaceProbe {
		o.needsSpace.Store(true)
	}

	if err == nil {
		o.markAvailable(start)
	} else if ctx.Err() == nil {
		o.markUnavailable(err)
	}

	return err == nil
}

func (o *Outages) markAvailable(probed time.Time) {
	if !o.began.IsZero() {
		o.recovered, o.logged = time.Now(), time.Time{}
		o.ended.Store(o.recovered.UnixMilli())
		o.db.Settings.Logger.Info("Inbox is resuming, because its database is available again", o.db.logFields().Add(watermill.LogFields{
			"away": o.recovered.Sub(o.began).Round(time.Millisecond).String(),
		}))
	}

	o.succeeded, o.began, o.backoff = probed, time.Time{}, firstProbeBackoff
	o.needsProbe.Store(false)
	o.unavailable.Store(false)
}

func (o *Outages) markUnavailable(err error) {
	if o.began.IsZero() {
		o.began, o.logged = time.Now(), time.Time{}
	}

	o.needsProbe.Store(true)
	o.unavailable.Store(true)

	switch {
	case !o.mayLog():
	case o.db.shard != "":
		o.db.Settings.Logger.Error("Inbox cannot write to a shard, and is holding that shard's messages; check its primary tablet", err, o.db.logFields())
	default:
		o.db.Settings.Logger.Error("Inbox cannot reach or write to its database, and is holding all messages; check the database and the connection string", err, o.db.logFields())
	}
}

func (o *Outages) logRefusal(err error) {
	select {
	case o.probing <- struct{}{}:
		defer o.returnToken()

		if o.mayLog() {
			o.db.Settings.Logger.Error("Inbox is holding messages, because the database rejects its statements; check the disk, the server's limits and the role's privileges", err, o.db.logFields())
		}
	default: // the next refusal is logged
	}
}

// mayLog returns true at most once per logEvery. It needs the token.
func (o *Outages) mayLog() bool {
	due := time.Since(o.logged) >= logEvery
	if due {
		o.logged = time.Now()
	}

	return due
}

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
