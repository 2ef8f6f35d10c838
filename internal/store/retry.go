package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// Transactions that collided pause for a random time before they are repeated, so that they do not collide again. The
// longest pause grows from RetryPause to maxRetryPause ("full jitter",
// https://aws.amazon.com/blogs/architecture/exponential-backoff-and-jitter/).
const (
	RetryPause    = 2 * time.Millisecond
	maxRetryPause = 100 * time.Millisecond

	// maxRetries is how often a transaction is repeated. Two that always collide end up in order long before.
	maxRetries = 10
)

// Retry repeats a transaction after conflicts with others, up to maxRetries times. It calls beforeRetry, if not nil, with
// the error. No transaction is open during the pauses.
func (db *DB) Retry(transaction func() error, beforeRetry func(error)) error {
	pause := RetryPause

	for retry := 0; ; retry++ {
		err := transaction()
		if err != nil { // it may come from a statement of the handler
			db.checkErrorCode(err)
		}

		transient := errors.Is(err, errRerouted) || err != nil && db.Engine.ClassifyError(err) == Conflict && !errors.Is(err, ErrInFlight)

		if !transient || retry == cmp.Or(db.Settings.MaxRetries, maxRetries) {
			return err
		}

		if beforeRetry != nil {
			beforeRetry(err)
		}

		time.Sleep(rand.N(pause))

		pause = min(2*pause, maxRetryPause)
	}
}

// Sleep returns after d, or when ctx ends.
func Sleep(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()

	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// LongestHold limits how long a message is held. RabbitMQ closes the channel of a consumer that keeps a message for longer than
// its consumer_timeout, 30 minutes by default, and takes back all messages of the channel.
const LongestHold = 25 * time.Minute

var errHeld = fmt.Errorf("the database has been unavailable, or has rejected statements, for up to %s", LongestHold)

// Hold runs work that needs the database, and repeats it after an outage, until ctx ends or LongestHold has passed. Work that
// runs user code returns a [Failure], which Hold unwraps.
func (o *Outages) Hold(ctx context.Context, work func() error) error {
	return o.For(nil).Hold(ctx, work)
}

// KeyOutages are the outages that affect one shard key. Its shard is looked up only when something fails.
type KeyOutages struct {
	inbox *Outages
	key   ShardKey
}

// For returns the outages of a key's shard. For a nil key, they are the outages of o's database.
func (o *Outages) For(key ShardKey) KeyOutages { return KeyOutages{o, key} }

// locate returns the outages of the key's current shard or, if the database does not name that shard, of the whole inbox.
func (k KeyOutages) locate(ctx context.Context) *Outages {
	if k.key == nil {
		return k.inbox
	}

	ctx, cancel := context.WithTimeout(ctx, k.inbox.db.Timing.ProbeTimeout)
	defer cancel()

	shard, err := k.inbox.db.ShardOf(ctx, k.key)
	if err != nil {
		return k.inbox
	}

	return shard.Outages
}

// Hold is [Outages.Hold].
func (k KeyOutages) Hold(ctx context.Context, work func() error) error {
	h := hold{scope: k, outages: k.inbox, until: time.Now().Add(LongestHold), backoff: RetryPause}

	for {
		if k.key != nil && slices.ContainsFunc(k.inbox.db.KnownShards(), func(shard *DB) bool { return shard.Outages.NeedsProbe() }) {
			h.outages = k.locate(ctx)
		}

		if h.outages.NeedsProbe() {
			if _, err := h.awaitRecovery(ctx); err != nil {
				return err
			}
		}

		began := time.Now()

		err := work()
		if err == nil {
			return nil
		}

		if err = h.handleFailure(ctx, began, err); err != nil {
			return err
		}
	}
}

// Excuses reports whether an attempt that has failed with a handler's error is free. It probes the database at most once.
func (o *Outages) Excuses(ctx context.Context, err error) bool { return o.For(nil).Excuses(ctx, err) }

// Excuses is [Outages.Excuses].
func (k KeyOutages) Excuses(ctx context.Context, err error) bool {
	if IsExcused(err) {
		return true
	}

	e := k.inbox.db.gatherEvidence(Failure{Err: err, Origin: FromHandler})
	if classify(e) == probeFirst {
		o := k.locate(ctx)
		o.planProbe(e)
		e.probe = o.checkHealth(ctx)
	}

	return classify(e) != countAttempt
}

// planProbe makes the next probe test for free space if a failure suggests a full disk.
func (o *Outages) planProbe(e evidence) {
	if e.meaning == DiskFull {
		o.needsSpace.Store(true)
	}

	if o.db.shard != "" { // the proxy keeps statements for an unavailable shard waiting, which would use up the pool
		o.needsProbe.Store(true)
	}
}

// hold is the state of one call of Hold.
type hold struct {
	scope   KeyOutages
	outages *Outages // as scope has last located them
	until   time.Time
	reruns  int           // of user code
	backoff time.Duration // while the probe succeeds and the server still refuses the work
}

// handleFailure carries out the verdict on a failure. It returns nil when the work is to be repeated.
func (h *hold) handleFailure(ctx context.Context, began time.Time, err error) error {
	db, f := h.outages.db, &Failure{Err: err}
	errors.As(err, &f)

	e := db.gatherEvidence(*f)
	e.reruns = h.reruns

	switch {
	case e.noTransaction && errors.Is(err, errPoolClosed): // the pool never comes back
		return excusedError{f.Err}
	case e.origin == FromHandler && e.timedOut: // the caller's time is up, so the next transaction waits for the probe
		h.scope.locate(ctx).needsProbe.Store(true)

		return f.Err
	case e.origin == FromHandler && errors.Is(err, errForbidden) && db.Settings.CheckTables(ctx, db) != nil:
		e.origin = FromInbox // the handler has not changed the role: the inbox's own role lacks the privilege
	}

	if classify(e) == probeFirst {
		h.outages = h.scope.locate(ctx)
		h.outages.planProbe(e)

		recovered, err := h.awaitRecovery(ctx)
		if err != nil {
			return errors.Join(err, f.Err)
		}

		if e.probe = healthy; recovered.After(began) {
			e.probe = unavailable
		}
	}

	switch v := classify(e); {
	case v == holdMessage:
		return h.backOff(ctx, e, f.Err)
	case v == excuseAttempt && e.origin == FromInbox:
		return excusedError{f.Err}
	default: // a handler's error is returned unchanged
		return f.Err
	}
}

func (h *hold) awaitRecovery(ctx context.Context) (recovered time.Time, err error) {
	ctx, cancel := context.WithDeadlineCause(ctx, h.until, errHeld)
	defer cancel()

	return h.outages.awaitRecovery(ctx)
}

// backOff waits before the work is repeated. It returns an error if the message cannot be held any longer.
func (h *hold) backOff(ctx context.Context, e evidence, cause error) error {
	if e.origin == FromHandler && e.broken {
		h.reruns++
	}

	if e.probe == unavailable { // the outage has just ended
		h.backoff = RetryPause

		return nil
	}

	if h.backoff == h.outages.db.Timing.MaxProbeBackoff {
		h.outages.logRefusal(cause)
	}

	Sleep(ctx, h.backoff)
	h.backoff = min(2*h.backoff, h.outages.db.Timing.MaxProbeBackoff)

	switch {
	case time.Now().After(h.until):
		return excusedError{fmt.Errorf("%w: %w", errHeld, cause)}
	case ctx.Err() != nil:
		return excusedError{cause}
	default:
		return nil
	}
}
