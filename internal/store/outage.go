package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"golang.org/x/sync/semaphore"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/timing"
)

// Outages tracks whether the database is available, and makes work wait while it is not. A probe is a write that is
// rolled back; see probe.go. Outages is safe for concurrent use.
//
// The database is in one of three states:
//
//   - Available: work runs at once.
//   - Suspect (needsProbe): new work first waits for a probe. A transaction that times out leads here, and so does a
//     failure on a shard that may be an outage.
//   - Unavailable (needsProbe and unavailable): a probe has failed, and an outage has begun.
//
// A successful probe makes the database available again. There is no background goroutine: [Outages.Hold] calls
// awaitRecovery, where the goroutine that gets the probing lock probes with backoff. The other goroutines wait for that
// lock, and then share the result. checkHealth is for callers that need an answer, and cannot wait for the end of an
// outage.
//
// During an outage, messages are held rather than nacked, because a broker would redeliver them at once and drop them
// at its delivery limit.
type Outages struct {
	db *DB

	needsProbe     atomic.Bool  // a probe must succeed before the next transaction begins
	needsSpace     atomic.Bool  // the disk may be full, so the next probe is a spaceProbe
	timedOut       atomic.Bool  // a handler's transaction has timed out since the last successful probe
	unavailable    atomic.Bool  // the last probe failed
	recoveredMilli atomic.Int64 // a copy of recovered in Unix milliseconds, readable without the lock
	stalledMilli   atomic.Int64 // when a probe last succeeded after a silence

	migrating *semaphore.Weighted // a lock, held while a goroutine waits for a pending migration

	probing     *semaphore.Weighted // a lock that the probing goroutine holds; it guards the fields below
	lastSuccess time.Time           // when the last successful probe began
	outageStart time.Time           // when the current outage began, or zero
	recovered   time.Time           // when the last outage ended
	lastLogged  time.Time           // when the current problem was last logged
	backoff     time.Duration       // the pause before the next probe
}

const (
	firstProbeBackoff = 100 * time.Millisecond
	outageLogInterval = time.Minute
)

func newOutages(db *DB) *Outages {
	return &Outages{
		db:        db,
		migrating: semaphore.NewWeighted(1),
		probing:   semaphore.NewWeighted(1),
		backoff:   firstProbeBackoff,
	}
}

// IsUnavailable reports whether the last probe of the database, or of any shard, has failed.
func (o *Outages) IsUnavailable() bool {
	isDown := func(db *DB) bool { return db.Outages.unavailable.Load() }

	return isDown(o.db) || slices.ContainsFunc(o.db.KnownShards(), isDown)
}

// NeedsProbe reports whether new work has to wait for a successful probe.
func (o *Outages) NeedsProbe() bool { return o.needsProbe.Load() }

// SinceOutage returns the time since the last outage ended, minus the time that other processes may need to notice the
// end. If there was no outage, the result is many years.
func (o *Outages) SinceOutage() time.Duration {
	return time.Since(time.UnixMilli(o.recoveredMilli.Load())) - o.db.Timing.ProbeTimeout - o.db.Timing.MaxProbeBackoff
}

// awaitRecovery waits for the success of a probe that begins after this call. It returns the time at which the last
// outage ended.
func (o *Outages) awaitRecovery(ctx context.Context) (recovered time.Time, err error) {
	called := time.Now()

	if err := o.probing.Acquire(ctx, 1); err != nil {
		return time.Time{}, o.explainEndedWait(ctx)
	}
	defer o.probing.Release(1)

	for ctx.Err() == nil {
		available := o.probeSince(ctx, called)
		if available {
			break
		}

		timing.Sleep(ctx, o.backoff)
		o.backoff = min(2*o.backoff, o.db.Timing.MaxProbeBackoff)
	}

	if ctx.Err() == nil {
		return o.recovered, nil
	}

	return time.Time{}, o.explainEndedWait(ctx)
}

// explainEndedWait returns the error of work whose context has ended before a probe succeeded.
func (o *Outages) explainEndedWait(ctx context.Context) error {
	cause := context.Cause(ctx)
	waiting := fmt.Errorf("inbox: waiting for the database: %w", cause)

	switch {
	case o.unavailable.Load():
		return excusedError{waiting}
	case !errors.Is(ctx.Err(), context.Canceled): // the handler may have used up its own deadline
		return waiting
	case errors.Is(cause, context.Canceled):
		return cause
	default:
		// The context was cancelled with a cause of its own. The database is not at fault, so add context.Canceled,
		// which Watermill's router does not log.
		return fmt.Errorf("%w: %w", context.Canceled, cause)
	}
}

// checkHealth returns the result of one probe. It does not wait for the end of an outage.
func (o *Outages) checkHealth(ctx context.Context) health {
	called := time.Now()

	waiting, cancel := context.WithTimeout(ctx, 2*o.db.Timing.ProbeTimeout)
	defer cancel()

	// Do not wait for the lock during an outage: awaitRecovery may hold it for a long time, and the result is already
	// known. Without the lock, the result is that of the last probe.
	locked := false
	if !o.unavailable.Load() {
		locked = o.probing.Acquire(waiting, 1) == nil
	}

	if locked {
		defer o.probing.Release(1)

		if o.recovered.After(called) { // an outage has ended while this call waited for the lock
			return unavailable
		}

		if !o.unavailable.Load() { // otherwise another probe has failed while this call waited
			o.probeSince(ctx, called)
		}
	}

	if o.unavailable.Load() {
		return unavailable
	}

	return healthy
}

// probeSince probes unless a probe has succeeded since t, and reports whether the database is available. The caller
// holds the probing lock.
func (o *Outages) probeSince(ctx context.Context, t time.Time) bool {
	succeededSince := !o.lastSuccess.Before(t)
	if succeededSince {
		return true
	}

	start := time.Now()
	kind := writeProbe
	if o.needsSpace.Swap(false) {
		kind = spaceProbe
	}

	// Getting a connection can be slow on a healthy server. A timeout may have closed one of the idle connections.
	hasConnection := o.db.Pool.Stats().Idle > 1

	err := o.probe(ctx, kind)
	if err == nil && hasConnection && time.Since(start) > o.silence() {
		o.stalledMilli.Store(time.Now().UnixMilli())
	}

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

// markAvailable records the success of a probe that began at the given time, and ends the outage if there is one. The
// caller holds the probing lock.
func (o *Outages) markAvailable(probed time.Time) {
	if !o.outageStart.IsZero() {
		o.recovered = time.Now()
		o.lastLogged = time.Time{}
		o.recoveredMilli.Store(o.recovered.UnixMilli())

		away := o.recovered.Sub(o.outageStart).Round(time.Millisecond)
		fields := o.db.logFields().Add(watermill.LogFields{"away": away.String()})
		o.db.Settings.Logger.Info("Inbox is resuming, because its database is available again", fields)
	}

	o.lastSuccess = probed
	o.outageStart = time.Time{}
	o.backoff = firstProbeBackoff
	o.timedOut.Store(false)
	o.needsProbe.Store(false)
	o.unavailable.Store(false)
}

// markUnavailable records the failure of a probe, which begins or continues an outage. The caller holds the probing
// lock.
func (o *Outages) markUnavailable(err error) {
	if o.outageStart.IsZero() {
		o.outageStart = time.Now()
		o.lastLogged = time.Time{}
	}

	o.needsProbe.Store(true)
	o.unavailable.Store(true)

	if !o.mayLog() {
		return
	}

	if o.db.isNamedShard() {
		advice.ShardOutage.Log(o.db.Settings.Logger, err, o.db.logFields())
	} else {
		advice.DatabaseOutage.Log(o.db.Settings.Logger, err, o.db.logFields())
	}
}

// logHeld logs why work is held although probes succeed.
func (o *Outages) logHeld(why advice.Failure, err error) {
	if !o.probing.TryAcquire(1) { // a probe is running; a later call logs the problem
		return
	}
	defer o.probing.Release(1)

	if o.mayLog() {
		why.Log(o.db.Settings.Logger, err, o.db.logFields())
	}
}

// mayLog returns true at most once per outageLogInterval. The caller holds the probing lock.
func (o *Outages) mayLog() bool {
	due := time.Since(o.lastLogged) >= outageLogInterval
	if due {
		o.lastLogged = time.Now()
	}

	return due
}
