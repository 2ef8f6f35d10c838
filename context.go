package inbox

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jmoiron/sqlx"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/core/route"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/pool/join"
	"github.com/watermill-inbox/inbox/internal/store"
)

// DB returns a database that joins the handler's transaction through the context; db.Exec, db.Query and db.Begin
// without a context cannot join, so their writes are repeated with each attempt. Pass the message's context, or a
// context derived from it, to ExecContext, QueryContext and BeginTx. If the handler's goroutine writes without that
// context, the inbox logs one error with the file and line. It also logs such a read after the handler's first write.
// Such a statement fails the attempt if it waits for the handler's own locks. The module inboxtest finds such writes in
// tests.
//
//	repo := NewRepository(ib.DB())
//
// With the context of a running handler of this inbox, or inside its [InTx], statements run in the event's transaction,
// one at a time. Results stream; if another statement arrives first, their remaining rows are buffered. BeginTx sets a
// savepoint, and fails if it asks for a stricter isolation level than the running transaction has, see
// [WithConsumerTxOptions]. A statement that its context interrupts fails the attempt, and so does a savepoint that is
// left open. Writes become visible only when the handler has returned, so a lock that the handler releases, such as a
// sync.Mutex, does not cover them.
//
// Once the handler's transaction has ended, statements with its context return an error. With any other context,
// including that of another inbox's handler and that of [WithoutTx], DB behaves like the pool passed to [New]. A
// handler of stored messages without [Inbox.Middleware] has no transaction before InTx: its statements use the pool,
// and a write logs one warning.
//
// A [sql.Conn] is one session: once a statement has joined a handler's transaction, its later statements join it too,
// whatever their context. In a handler, replace [sql.Conn.Raw] with [Raw], because writes on the pool repeat with each
// attempt.
//
// Use the pool itself for Stats and connection limits. SetMaxOpenConns on the returned database logs an error, and
// applies the limit to the pool, unless the pool already has one. Close closes only the returned database and ends its
// goroutine; the pool and the inbox keep working. Every call of DB returns the same value, which is safe for concurrent
// use.
func (ib *Inbox) DB() *sql.DB { return ib.joined() }

func (ib *Inbox) openJoined() *sql.DB {
	r := &route.Statements{Pool: ib.db.Pool.DB, Tables: ib.db.Tables, Advice: ib.advice}

	return join.Open(r.Pool, r.Route, r.WarnOfLimit)
}

// WithoutTx returns a context without the handler's transaction: [Inbox.DB] sends its statements to the pool, and
// [TxFromContext] returns false. Use it to read what others have committed. The context still ends with ctx, so start
// work that outlives the handler in [AfterCommit] instead. The contexts of AfterCommit functions and of hooks have no
// transaction either.
//
// While the handler runs, such a statement needs a second connection and does not see the handler's writes. A write
// commits at once, and again in each attempt. It fails within seconds if it needs a lock that the handler holds, even
// through a foreign key; on SQLite, every write does. Behind Vitess or a proxy that pools transactions, it waits until
// its own timeout instead. So record failed attempts in a middleware before [Inbox.Middleware], after the handler has
// returned. Use the pool and a new context there.
func WithoutTx(ctx context.Context) context.Context {
	return attempt.Detach(ctx)
}

// TxFromContext returns the transaction in which an event is being handled, given the context of its message. Writes in
// this transaction commit atomically with the event's record. TxFromContext returns false outside a handler and after
// the handler has returned.
//
// Pass the handler's context to every statement, so that [WithTxTimeout] can interrupt it. If a statement with another
// context outlasts the timeout, the inbox closes the connection on PostgreSQL, and waits for the statement on other
// databases.
//
// On MySQL and MariaDB, the first call in a transaction sends a statement, and two more follow at its end: the inbox
// cannot see what the handler does with the transaction, so it guards against an ignored deadlock. [Inbox.DB] avoids
// that cost.
//
// The inbox commits or rolls back. If the handler does so itself, the middleware returns an error. On PostgreSQL, a
// handler must not replace the transaction with SQL statements either (ROLLBACK and BEGIN, COMMIT AND CHAIN): no
// guarantee covers that.
func TxFromContext(ctx context.Context) (*sql.Tx, bool) {
	if member := openTx(ctx); member != nil {
		return member.SQL(), true
	}

	return nil, false
}

// SqlxTxFromContext returns the transaction of [TxFromContext] as an sqlx transaction. Named queries work with every
// dialect.
func SqlxTxFromContext(ctx context.Context) (*sqlx.Tx, bool) {
	if member := openTx(ctx); member != nil {
		return member.SQLX(), true
	}

	return nil, false
}

// openTx returns the open transaction of the handler, or of the [InTx], that runs with this context, or nil.
func openTx(ctx context.Context) *process.Member {
	member := process.MemberAt(attempt.From(ctx))
	if member == nil || !member.Open() {
		return nil
	}

	return member
}

// Raw calls fn with the driver's connection on which the transaction of [TxFromContext] runs, for features that
// database/sql does not expose. For pgx, use the pgxinbox module, which is built on Raw. As with [sql.Conn.Raw], the
// type of driverConn depends on the driver.
//
// fn has exclusive use of the connection: using the *sql.Tx inside fn deadlocks, and a concurrent call to Raw returns
// an error. The transaction may end before fn is called, for example after [WithTxTimeout], so fn must check the
// driver's transaction status before it writes. Raw returns fn's error, or the reason why fn was not called.
func Raw(ctx context.Context, fn func(driverConn any) error) error {
	member := openTx(ctx)

	switch {
	case fn == nil:
		return errors.New("inbox: Raw: function is nil")
	case member == nil:
		return fmt.Errorf("inbox: %w", errNoTx)
	}

	return member.Raw(fn)
}

// EventFromContext returns the event that is being handled. When you call other services, pass its key as the
// idempotency key, see [KeyOf]. Several calls to one service each need their own suffix.
func EventFromContext(ctx context.Context) (Event, bool) {
	if a := attempt.From(ctx).Attempt; a != nil {
		return Event(a.Event.Event), true
	}

	return Event{}, false
}

// AfterCommit registers a function to be called after the handler's transaction has been committed, and before returned
// messages are published and the message is acked. Use it for effects that must not happen if the transaction is rolled
// back, but may be lost if the process dies right after the commit, such as waking a worker or clearing a cache. For
// effects that must not be lost, use [Inbox.Publisher] instead.
//
// Functions are called in the order of registration, with a context that has the values of the message's context, but
// neither its cancellation nor the transaction. A panic is logged, and the other functions are still called. A function
// is dropped if the attempt, or the [InTx] in which it was registered, is rolled back.
//
// AfterCommit returns false, and registers nothing, if fn is nil or ctx has no open transaction of the inbox. Under
// [Inbox.Subscriber] without the middleware, call it inside [InTx].
func AfterCommit(ctx context.Context, fn func(ctx context.Context)) bool {
	member := openTx(ctx)

	return member != nil && fn != nil && member.AfterCommit(fn)
}

// InTx runs fn in a transaction that is committed together with the record of the event. A handler that calls it once,
// as its last step, works the same under [Inbox.Middleware] and under [Inbox.Subscriber].
//
// Under [Inbox.Middleware], fn runs in the middleware's transaction, in a savepoint. If fn returns an error or panics,
// only its own writes are rolled back. The handler can continue, or return the error to undo everything. However, a
// statement that is interrupted by a context deadline aborts the whole transaction. So does a deadlock on MySQL. The
// attempt then fails or is repeated, even if the handler ignores the error.
//
// For a message from [Inbox.Subscriber] without the middleware, InTx begins a transaction of its own, which also
// completes the message. No transaction is open before or after it, so make slow calls before InTx. Once InTx returns
// nil the message is finished, whatever the handler returns, and a second InTx is an error. If the event was already
// processed, InTx returns nil without calling fn. If the worker has lost the message, it returns [ErrLeaseLost]. As
// with handlers, fn is called again after a serialization failure or a deadlock.
//
// Calls may be nested. In an open transaction, the calls of several goroutines run one at a time. If fn sends no
// statement for a second while another call waits, the inbox may repeat the handler, and then allows pauses of up to
// 30 s; a longer pause can fail the attempt. So fn must not wait for another goroutine's InTx. Cancelling ctx does not
// end the transaction. InTx returns an error if fn is nil or ctx does not belong to an inbox's handler.
func InTx(ctx context.Context, fn func(tx *sql.Tx) error) error {
	if fn == nil {
		return errors.New("inbox: InTx: function is nil")
	}

	if member := openTx(ctx); member != nil {
		return member.InSavepoint(fn)
	}

	return completeInTx(ctx, func(member *process.Member) error { return fn(member.SQL()) })
}

// completeInTx runs fn in a transaction that completes the stored message which the context belongs to.
func completeInTx(ctx context.Context, fn func(member *process.Member) error) error {
	if p := attempt.From(ctx); p.Attempt != nil && p.Call == nil {
		return p.Attempt.Source.RunInTx(ctx, func(m attempt.Member) error { return fn(m.(*process.Member)) })
	}

	return fmt.Errorf("inbox: %w", errNoTx)
}

// Batch returns a handler for many messages at once, so that one INSERT can write the rows of all of them:
//
//	router.AddConsumerHandler("billing", "orders", subscriber, inbox.Batch(
//		func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error { … }))
//
// fn gets the messages that share a transaction, see [WithBatching], and is called before the commit. Without batching,
// and at low load, it gets one message at a time. If fn fails or panics, the transaction is rolled back and fn is
// called again for each message separately, so a bad message does not fail the rest of its batch.
//
// The handler works under [Inbox.Middleware], and for stored messages also without it. Middlewares see individual
// messages. A middleware inside the inbox sees a message succeed when it joins the batch, before fn is called.
// [EventFromContext], [AfterCommit] and [TxFromContext] work with each message's context; with ctx, they refer to the
// first message.
func Batch(fn func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error) message.NoPublishHandlerFunc {
	batchFunc := process.BatchFunc(fn)

	return func(msg *message.Message) error {
		if fn == nil {
			return errors.New("inbox: Batch: function is nil")
		}

		ctx := msg.Context()
		collect := func(member *process.Member) error { return member.CallBatchFunc(ctx, &batchFunc, msg) }

		if member := openTx(ctx); member != nil {
			return collect(member)
		}

		return completeInTx(ctx, collect)
	}
}

// Once calls fn and saves its result, so that later attempts at the same event get the result without calling fn again.
// Use it for calls to other services:
//
//	receipt, err := inbox.Once(msg.Context(), "charge", func(ctx context.Context) ([]byte, error) {
//		return payments.Charge(ctx, order, inbox.KeyOf(event).String()) // the idempotency key
//	})
//
// The result is committed immediately, even if the handler fails later. Errors are not saved. A crash between the call
// and that commit repeats the call, so still pass an idempotency key (see [KeyOf]). If several steps call one
// service, append the step's name to the key.
//
// step names the call. It must be printable, at most 255 bytes long, and unique within an attempt. Under
// [Inbox.Subscriber], Watermill's Retry repeats the handler within one attempt, and Once then refuses the name, so skip
// Retry there. Results are deleted with their event's record, or after [WithRetention] if the event was never recorded.
//
// Once works for messages of [Inbox.Subscriber], where no transaction is open during the call. It also works in the
// transaction of [Inbox.Middleware], but the transaction stays open during the call, and each running handler needs a
// second connection. In a transaction, Once returns an error without calling fn if no connection is available or the
// database is SQLite. It also returns an error if reading the saved results takes more than 10 seconds. If saving takes
// that long, Once logs an error and returns the result, and the inbox saves the result if the transaction rolls back.
//
// With [WithStoreOnFailure] and outside a transaction, Once first stores the message, so that only one copy of an event
// makes the call. For other copies it returns the kept result or an error that wraps [ErrSkip]; return that error, and
// they are acked.
func Once(ctx context.Context, step string, fn func(ctx context.Context) ([]byte, error)) ([]byte, error) {
	failed := func(err error) ([]byte, error) {
		return nil, fmt.Errorf("inbox: Once: step %q: %w", identity.Printable(step), err)
	}

	switch {
	case fn == nil:
		return failed(errors.New("function is nil"))
	case step == "" || identity.Printable(step) != step:
		return failed(fmt.Errorf("the name must be printable and 1 to %d bytes long", identity.MaxPrintable))
	}

	var (
		db        *store.DB
		event     store.Event
		kept      []store.Step
		isNew     bool
		duplicate bool
		err       error
	)

	member := openTx(ctx)

	a, dispatched := attempt.From(ctx).Dispatched()
	if !dispatched {
		if member == nil {
			return failed(errNoTx)
		}

		a = member.Call.Attempt
	}

	if a.Watchdog != nil { // only the time in fn counts towards the handler's timeout
		a.Watchdog.Pause()
		defer a.Watchdog.Resume()

		fn = withRunningWatchdog(a.Watchdog, fn)
	}

	if member != nil {
		db = member.DB()
		event = member.Call.Event
		isNew = member.AddOnceName(step)
		ctx = attempt.EnterOnce(ctx)

		err = member.Scope().Use(ctx, func() error { return nil })
		if err == nil { // fn must not be called in a transaction that has failed
			kept, err = db.ReadStepsBeside(ctx, event)
		}
	} else {
		db = a.DB
		event = a.Event
		isNew = a.AddOnceName(step)
		kept, duplicate, err = readSteps(ctx, a)
	}

	if err == nil && !isNew {
		err = errors.New("the handler has another step of that name")
	}

	if err != nil {
		return failed(err)
	}

	for _, k := range kept {
		if k.Name == step {
			return k.Result, nil
		}
	}

	if duplicate {
		a.Source.SkipDuplicate()

		return failed(fmt.Errorf("the event is finished, or another delivery is handling it: %w", ErrSkip))
	}

	keeper, err := db.StepKeeper(ctx, member != nil)
	if err != nil {
		return failed(err)
	}
	defer keeper.Close()

	result, err := fn(ctx)
	if err != nil {
		return nil, err
	}

	ctx = context.WithoutCancel(ctx)
	done := store.Step{Name: step, Result: bytes.Clone(result)}

	outlivedLease := dispatched && a.Source.HasOutlivedLease()
	err = keeper.Keep(ctx, event, done, outlivedLease)
	if errors.Is(err, store.ErrStepTimeout) {
		advice.SlowStep.Log(db.Settings.Logger, err, stepFields(event, step))
		member.AfterRollback(func() { logUnsaved(db, event, step, db.KeepStep(ctx, event, done, true)) })
	} else {
		logUnsaved(db, event, step, err)
	}

	return result, nil
}

// readSteps returns the saved results of Once for a handler that has no transaction, and whether its message is a
// duplicate.
func readSteps(ctx context.Context, a *attempt.Attempt) (kept []store.Step, duplicate bool, err error) {
	duplicate, err = a.Source.Reserve()
	if err != nil {
		return nil, false, err
	}

	kept, err = a.DB.ReadSteps(ctx, a.Event)

	return kept, duplicate, err
}

// withRunningWatchdog returns a function that resumes the paused watchdog while fn runs. After the timeout, it does not
// call fn.
func withRunningWatchdog(
	dog *attempt.Watchdog, fn func(context.Context) ([]byte, error),
) func(context.Context) ([]byte, error) {
	return func(ctx context.Context) ([]byte, error) {
		if err := dog.Err(); err != nil {
			return nil, err
		}

		dog.Resume()
		defer dog.Pause()

		return fn(ctx)
	}
}

// logUnsaved logs a failure to save a step's result. The error is not returned, because the handler can still use the
// result.
func logUnsaved(db *store.DB, event store.Event, step string, err error) {
	if err != nil {
		advice.UnsavedStep.Log(db.Settings.Logger, err, stepFields(event, step))
	}
}

func stepFields(event store.Event, step string) watermill.LogFields {
	return fieldsOf(Event(event.Event)).Add(watermill.LogFields{"step": step})
}
