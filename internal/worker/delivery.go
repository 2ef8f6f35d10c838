package worker

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/attempt"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/process"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/wire"
)

// Delivery is a message that this process has dispatched: a stored one that it has leased or, with WithStoreOnFailure, one
// that came straight from the broker. The context of its handler leads to it.
type Delivery struct {
	sub      *subscription
	event    store.Event
	msg      *message.Message
	ctx      context.Context // the message's context when it is dispatched
	cancel   context.CancelCauseFunc
	arrived  *message.Message  // the broker's message if it was dispatched without a slot (WithStoreOnFailure), or nil
	received time.Time         // when the event arrived from the broker
	delayEnd time.Time         // zero without a delay
	watchdog *attempt.Watchdog // nil without WithHandlerTimeout
	recorded atomic.Bool       // the outcome is in the database, or was given up
	freed    atomic.Bool       // its slot was released
	collides atomic.Bool       // the event is on record with another payload

	storing sync.Mutex // held while the message is being stored during its attempt; taken before mu
	lease   *held      // nil as long as the message is not stored; guarded by mu until then

	mu         sync.Mutex // guards what follows
	stage      stage
	tx         *process.Tx     // the transaction of InTx or the middleware that has locked the message
	txRecorded chan struct{}   // closed when it is known how that has ended; nil without one
	reported   bool            // the Failed hook was called
	failed     bool            // the handler has returned an error
	inTx       bool            // a top-level InTx is running
	completed  bool            // a transaction has completed the event in this call of the handler
	timed      bool            // the middleware reports how long the handler took
	handlerCtx context.Context // of the last transaction, with the values that middlewares have set; or nil
	err        error           // the last error that the inbox saw
	verdict    verdict
	onceNames  map[string]bool // of inbox.Once
}

// verdict is what a handler has decided about a message that it is going to fail.
type verdict struct {
	rejected bool
	later    bool
	delay    time.Duration // if later
}

// Reject makes the message a dead letter if it is nacked.
func (d *Delivery) Reject(err error) { d.setVerdict(err, verdict{rejected: true}) }

// RetryAfter makes the message due after a delay if it is nacked, and this attempt does not count.
func (d *Delivery) RetryAfter(delay time.Duration, err error) {
	d.setVerdict(err, verdict{later: true, delay: delay})
}

// AddOnceName adds the name of a step of inbox.Once, and reports whether the handler has no other step of that name yet.
func (d *Delivery) AddOnceName(name string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	return process.AddName(&d.onceNames, name)
}

func (d *Delivery) setVerdict(err error, v verdict) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.verdict = v
	if err != nil {
		d.err = identity.Usable(err)
	}
}

// held is what a delivery knows about its stored message.
type held struct {
	store.Token

	orderingKey store.OrderingKey
	seq         int64
	attempts    int // including this one
	crashes     crashRecord
	content     wire.Stored // as it was fetched; zero for a message that was just stored
	unreadable  bool
	suspect     bool      // it has to run alone
	unpublished bool      // the event was processed before: only its outputs remain to be published
	end         time.Time // of the lease, on the clock of this process; not later than on the database's. Guarded by Delivery.mu
}

// stage is how far a delivery has come:
//
//	from               by                                                     to
//	handling           a commit                                               processed
//	handling           a commit of outputs, which the router publishes next   publishing
//	handling           a transaction that deletes the stored message          gone
//	gone               the failure of its commit                              handling
//	handling           ErrSkip                                                skipped
//	skipped            a further call of the handler or of InTx               handling
//	handling, skipped  the end of the lease                                   lost
//	any but gone       an ack or nack                                         settled
type stage uint8

const (
	handling stage = iota
	processed
	publishing
	gone
	skipped
	lost
	settled
)

var (
	errCompleted = errors.New("inbox: the message was acked or nacked")
	errNacked    = errors.New("message was nacked")
)

// newLeasedDelivery returns a delivery for a stored message whose lease began at start or later.
func (s *subscription) newLeasedDelivery(l store.Leased, ev identity.Event, msg *message.Message, start time.Time) *Delivery {
	d := s.newDelivery(s.life.messages, store.Event{Event: ev, Key: l.Key, ShardKey: l.ShardKey}, msg)
	d.lease = &held{
		Token: l.Token, orderingKey: l.OrderingKey, seq: l.Seq, attempts: l.Attempts, crashes: parseCrashRecord(l.LastError),
		unpublished: l.Processed && l.Outputs, end: start.Add(s.settings.Lease),
	}

	if l.ReceivedAt != 0 {
		d.received = l.ReceivedAt.Time()
	}

	return d
}

func (s *subscription) newDelivery(ctx context.Context, ev store.Event, msg *message.Message) *Delivery {
	d := &Delivery{sub: s, event: ev, msg: msg, received: time.Now(), delayEnd: delayEndOf(msg, ev.Time)}
	if s.settings.HandlerTimeout > 0 {
		d.watchdog = attempt.NewWatchdog(s.settings.HandlerTimeout)
	}

	ctx, d.cancel = context.WithCancelCause(ctx)
	d.ctx = context.WithValue(ctx, contextKey{}, d)
	msg.SetContext(d.ctx)

	return d
}

// Event returns the event, as it was identified when the message arrived.
func (d *Delivery) Event() store.Event { return d.event }

// Attempt returns the number of this attempt, the limit of attempts, and the time at which the event arrived.
func (d *Delivery) Attempt() (number, limit int, received time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()

	return d.attempts(), d.sub.settings.MaxAttempts, d.received
}

// DB returns the database of the inbox that dispatched the message.
func (d *Delivery) DB() *store.DB { return d.sub.host.DB }

// Lease returns the lease for a transaction, or nil if the message is not stored.
func (d *Delivery) Lease() process.Lease {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.lease == nil {
		return nil
	}

	return d
}

// Token returns the fencing token of the lease.
func (d *Delivery) Token() store.Token { return d.lease.Token }

// IsOrdered reports whether the message has an ordering key. It may have one even without WithOrderingKey, from earlier.
func (d *Delivery) IsOrdered() bool { return d.lease.orderingKey != 0 }

// SetTransaction implements [process.Lease].
func (d *Delivery) SetTransaction(t *process.Tx) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.tx = t
	if t == nil {
		return
	}

	d.handlerCtx = t.Work.Context

	if d.txRecorded == nil {
		d.txRecorded = make(chan struct{})
	}
}

// TxRecorded is called when the middleware or InTx has said how its transaction has ended.
func (d *Delivery) TxRecorded() {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.txRecorded != nil {
		close(d.txRecorded)
		d.txRecorded = nil
	}
}

// SetDeleted implements [process.Lease].
func (d *Delivery) SetDeleted(deleted bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.stage = handling
	if deleted {
		d.stage = gone
	}
}

// IsDeleted implements [process.Lease].
func (d *Delivery) IsDeleted() bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	return d.stage == gone
}

// IsProcessed reports whether the event was processed before it was dispatched, so that only its outputs remain to be published.
func (d *Delivery) IsProcessed() bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	return d.lease != nil && d.lease.unpublished
}

// RecordResult records how a transaction of the middleware or of InTx has ended.
func (d *Delivery) RecordResult(w *process.Work, r process.Result) {
	switch {
	case r.State == process.Refused:
	case r.State != process.Failed:
		d.collides.Store((r.State == process.Duplicate || r.State == process.Stored) && w.Collides())
		d.SetState(r.State, len(r.Outputs) > 0)
	case w.InTx: // the handler may still recover
		d.NoteError(r.Err)
	default:
		d.Fail(r.Err, true)
	}
}

// SetState records how a transaction has ended, and whether the router publishes outputs now.
func (d *Delivery) SetState(state process.State, publishes bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.completed = state != process.Skipped

	switch {
	case d.stage == gone:
	case state == process.Skipped:
		d.stage = skipped
	case publishes:
		d.stage = publishing
	default:
		d.stage = processed
	}
}

// Skip finishes the message without an effect, unless a transaction has completed it or its lease is lost.
func (d *Delivery) Skip() {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.stage == handling {
		d.stage = skipped
	}
}

// UnderMiddleware reports whether the inbox's middleware has seen the delivery.
func (d *Delivery) UnderMiddleware() bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	return d.timed
}

// IsOver reports whether the handler has nothing left to write: the event is complete, or this attempt has ended.
func (d *Delivery) IsOver() bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	return d.stage != handling && d.stage != skipped || d.timeoutErr() != nil
}

// Transaction returns the running transaction, or nil.
func (d *Delivery) Transaction() *process.Tx {
	d.mu.Lock()
	defer d.mu.Unlock()

	return d.tx
}

// awaitTransaction waits for the running transaction of a handler that has already acked or nacked, and for how it ends. The
// message is locked until then, and would block all other completions. It returns false if it had to give up.
func (d *Delivery) awaitTransaction() bool {
	d.mu.Lock()
	ended := d.txRecorded
	d.mu.Unlock()

	if ended == nil {
		return true
	}

	select {
	case <-ended:
		return true
	case <-d.sub.life.working.Done():
		return false
	}
}

// SetHandlerContext records the context with which a middleware calls the handler, for the steps that are reported later.
// Released versions of otelinbox call it on nil for messages of other subscribers.
func (d *Delivery) SetHandlerContext(ctx context.Context) {
	if d == nil {
		return
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	d.handlerCtx = ctx
}

// Begin is called before each call of the handler, by the middleware, which times it, and by RecordErrors. What an earlier call has
// returned and decided no longer counts.
func (d *Delivery) Begin(timed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.timed, d.failed, d.completed, d.verdict = d.timed || timed, false, false, verdict{}

	if d.stage == skipped {
		d.stage = handling
	}
}

// Fail records an error that the handler has returned, and whether the hook Failed was called with it. Without an error it changes
// nothing: a middleware between RecordErrors and the inbox may have swallowed the one that the inbox saw.
func (d *Delivery) Fail(err error, reported bool) {
	if err == nil {
		return
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	d.err, d.failed, d.reported = identity.Usable(err), true, d.reported || reported
}

// NoteError records an error, to be stored with the message.
func (d *Delivery) NoteError(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.err = identity.Usable(err)
}

// settle decides what happens to the message after its ack or nack.
func (d *Delivery) settle(acked bool) completion {
	timeout := d.timeoutErr()
	ending := d.ctx.Err() != nil && timeout == nil // its context had ended before
	excused := !acked && !ending && d.isExcused()

	d.storing.Lock()
	defer d.storing.Unlock()

	d.mu.Lock()
	defer d.mu.Unlock()

	c := completion{delivery: d, stage: d.stage, err: d.err, reported: d.reported}
	unpublished := d.lease != nil && d.lease.unpublished

	if timeout != nil { // it overrides whatever the handler has said
		acked, c.err, c.reported, d.verdict = false, timeout, false, verdict{}
	}

	switch {
	case acked && d.failed && (d.stage == handling || d.stage == lost) && !unpublished: // as a poison queue does
		c.Outcome, c.Forgets = store.Done, true
	case acked, d.stage == skipped, d.stage == gone, d.stage == processed && !unpublished:
		c.Outcome = store.Done
	case d.stage == publishing, unpublished: // publishing has failed, which must not end in a dead letter
		c.Outcome = store.Retry
	case d.verdict.rejected:
		c.Outcome = store.Rejected
	case d.verdict.later:
		c.Outcome, c.Delay = store.Postponed, d.verdict.delay
	case ending, d.stage == lost: // not the fault of the message
		c.Outcome = store.Returned
	case excused:
		c.Outcome = store.Postponed
	case d.attempts() >= d.sub.settings.MaxAttempts:
		c.Outcome = store.Dead
	default:
		c.Outcome = store.Retry
	}

	if d.stage != gone {
		d.stage = settled
	}

	return c
}

// isExcused reports whether the infrastructure has caused the handler's error. It may probe the database.
func (d *Delivery) isExcused() bool {
	d.mu.Lock()
	err := cmp.Or(d.timeoutErr(), d.err)
	d.mu.Unlock()

	return d.sub.host.DB.Outages.For(d.event.ShardKey).Excuses(d.sub.life.messages, err)
}

func (d *Delivery) hasSlot() bool { return d.arrived == nil }

func (d *Delivery) attempts() int {
	if d.lease == nil {
		return 1
	}

	return d.lease.attempts
}
