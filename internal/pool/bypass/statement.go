package bypass

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Statement is a statement that a handler sends to the pool. The handler waits for the statement, so the statement
// would wait for ever for a lock or a connection that the handler holds.
type Statement struct {
	*Handler

	Deliberate bool // the handler has chosen the pool, for example with inbox.WithoutTx
	InOuterTx  bool // the statement belongs to a transaction that was begun outside the handler
}

// Report logs a statement that has lost its context, if the statement may write or may miss the handler's writes. It
// also logs a possible write in a transaction that was begun outside the handler.
func (s *Statement) Report(query *sqltext.Statement) {
	switch {
	case s.InOuterTx && !query.PlainRead:
		consumer, _ := s.Event.LogFields()["consumer"].(string)
		s.Advice.Warn(advice.OuterTx, consumer)
	case s.Deliberate: // the handler has chosen the pool, so there is nothing to report
	case !query.PlainRead:
		s.WarnOfCallSite(advice.WriteWithoutContext)
	case query.ReadsTable && s.Session.MayHaveWritten():
		s.WarnOfCallSite(advice.ReadWithoutContext)
	}
}

// fail returns the error for a statement that cannot finish. The error wraps no other error, so it counts as the
// handler's failure and not as an outage.
//
// fail also fails the session, so that the transaction is not committed, in two cases: if the statement is not
// deliberate, and in a batch, where the batch's other handlers may be the cause. Otherwise the handler may ignore the
// error.
func (s *Statement) fail(problem, fix string) error {
	err := fmt.Errorf("inbox: the statement at %s runs outside the handler's transaction, and %s; %s",
		CallSite(), problem, fix)
	if !s.Deliberate || s.Tx.Batch {
		s.Session.Fail(err)
	}

	return err
}

// The reasons why a statement stops waiting for a connection.
var (
	errHeldByHandlers = errors.New("handlers hold all connections")
	errGivingWay      = errors.New("the pool is stuck, and the handler gives its connection to another handler")
)

// starvedChecks is how many checks in a row must find that no connection will become free.
const starvedChecks = 3

// Pool is the pool that a statement takes its connection from.
type Pool struct {
	Size    int // 0 means no limit
	Connect func(ctx context.Context) error

	// IsExhausted reports whether all connections have stayed in use since its previous call. Set it if the handlers'
	// transactions might use another pool, as with pgx. If it is nil, Borrow assumes that they use this pool.
	IsExhausted func() bool
}

// Borrow takes a connection from a pool. The caller calls giveBack when it has returned the connection.
//
// Borrow fails if handlers keep holding the whole pool. If the pool is stuck for another reason, its other users may be
// waiting for the handlers, as a subscriber of watermill-sql does. The handler is then rolled back and repeated, unless
// it is the only handler, the pool is too small to share, or part of its work may be committed.
func (s *Statement) Borrow(ctx context.Context, pool Pool) (giveBack func(), err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	s.waiting.Store(true)

	held := 0
	stuck := 0
	isStuck := s.DB.WatchPool()
	stop := call.Every(s.DB.Timing.Bypass, func() bool {
		exhausted := pool.IsExhausted == nil || pool.IsExhausted()
		kept, anyComing := s.countConnections()

		held = extendSeries(held, exhausted && pool.Size > 0 && kept >= pool.Size && !anyComing)
		stuck = extendSeries(stuck, isStuck() && !anyComing)

		switch {
		case held >= starvedChecks:
			cancel(errHeldByHandlers)
		case stuck >= starvedChecks && s.Session.CanGiveWay():
			lowered := s.DB.AdmitFewerHandlers()
			if lowered {
				cancel(errGivingWay)
			}
		}

		return ctx.Err() == nil
	})

	err = pool.Connect(ctx)

	stop()
	s.waiting.Store(false)

	switch cause := context.Cause(ctx); {
	case err == nil:
		s.borrowed.Add(1)

		return func() { s.borrowed.Add(-1) }, nil
	case errors.Is(cause, errHeldByHandlers):
		neededSize := max(pool.Size+1, store.SmallestSharedPool)
		problem := fmt.Sprintf("gets no connection, because handlers hold the whole pool of %d", pool.Size)
		fix := fmt.Sprintf("pass msg.Context(), or raise SetMaxOpenConns to %d or more", neededSize)

		return nil, s.fail(problem, fix)
	case errors.Is(cause, errGivingWay):
		return nil, s.giveWay(pool.Size)
	default:
		return nil, err
	}
}

// giveWay makes the inbox repeat the handler. It logs no warning, because correct code can need a second connection
// too.
func (s *Statement) giveWay(size int) error {
	site := CallSite()
	err := fmt.Errorf("inbox: the statement at %s runs outside the handler's transaction, and gets no connection "+
		"of the pool of %d", site, size)

	s.Session.GiveWay(err)

	fields := s.Event.LogFields().Add(watermill.LogFields{"call_site": site})
	s.DB.Settings.Logger.Info("Inbox repeats a handler and runs fewer handlers for a while, "+
		"because the pool had no second connection for it; passing msg.Context() or a larger pool avoids that", fields)

	return err
}

// extendSeries returns the length of a series of checks after a further check.
func extendSeries(series int, found bool) int {
	if !found {
		return 0
	}

	return series + 1
}

// countConnections counts the pool's connections that no handler can give back before it gets another connection: the
// connection of each transaction, and the borrowed connections of waiting handlers. anyComing reports whether another
// handler is using a second connection, which it will give back.
func (h *Handler) countConnections() (kept int, anyComing bool) {
	for other := range running.all() {
		if other.DB.Pool.DB != h.DB.Pool.DB {
			continue
		}

		kept++

		if borrowed := int(other.borrowed.Load()); other.waiting.Load() {
			kept += borrowed
		} else if borrowed > 0 {
			anyComing = true
		}
	}

	return kept, anyComing
}

// BackendID returns the server's id of a connection for [Statement.Watch], or 0 if the server has no such ids.
func (s *Statement) BackendID(ctx context.Context, conn *sql.Conn) (int64, error) {
	if inspector, ok := s.DB.Engine.(store.LockInspector); ok {
		return inspector.BackendID(ctx, s.Tx, conn)
	}

	return 0, nil
}

// lockAdvice is the fix for a statement that waits for its handler's locks.
const lockAdvice = "pass msg.Context(), or run the statement in inbox.AfterCommit"

// WatchConn is like [Statement.Watch], but takes a connection of database/sql. On an engine with a single writer, which
// cannot inspect locks, it limits a write's wait instead.
func (s *Statement) WatchConn(
	ctx context.Context, conn *sql.Conn, backend int64, plainRead bool, send func() error,
) error {
	limiter, ok := s.DB.Engine.(store.WaitLimiter)
	if !ok || plainRead {
		return s.Watch(backend, send)
	}

	restore := limiter.LimitWait(ctx, conn, s.DB.Timing.Bypass)
	defer restore()

	err := send()
	if err != nil && s.DB.Engine.ClassifyError(err) == store.Conflict {
		return s.fail("waits for the write lock that this transaction holds ("+err.Error()+")", lockAdvice)
	}

	return err
}

// Watch calls send, which runs the statement on the connection with the server's id backend, and cancels the statement
// if it waits for the handler's locks. If backend is 0, the id is unknown, and the statement is not watched.
func (s *Statement) Watch(backend int64, send func() error) error {
	inspector, ok := s.DB.Engine.(store.LockInspector)
	if !ok || backend == 0 {
		return send()
	}

	s.watched.Store(true)
	defer s.watched.Store(false)

	w := &lockWatch{Handler: s.Handler, inspector: inspector, backend: backend}

	stop := call.Every(s.DB.Timing.Bypass, w.check)
	defer stop() // also after a panic

	err := send()

	stop()
	if w.problem != "" {
		err = s.fail(w.problem, lockAdvice)
	}

	if w.rolledBack { // the transaction is gone, so even a deliberate statement fails the session
		s.Session.Fail(err)
	}

	return err
}

// lockWatch follows the waits of one statement.
type lockWatch struct {
	*Handler

	inspector store.LockInspector
	backend   int64

	blocker store.Blocker
	seen    int    // how many checks in a row have found the blocker
	problem string // why the statement or the transaction was ended, or ""

	starvedSince time.Time // since when the checks have got no connection, or zero
	rolledBack   bool
}

// A statement is cancelled when this many checks in a row have found it blocked by its own handler, or by an unknown
// transaction. A single check may see a wait that is about to end.
const (
	ownChecks     = 2
	unknownChecks = 6
)

// check inspects the statement once. Without a connection it can neither see nor cancel the statement. If it has got no
// connection for Timing.Idle, it rolls the handler's transaction back, which frees any of its locks that the statement
// waits for.
func (w *lockWatch) check() (again bool) {
	ctx, cancel := context.WithTimeout(context.Background(), w.DB.Timing.Bypass)
	defer cancel()

	err := w.Session.InspectLocks(ctx, w.inspect)
	if err == nil {
		w.starvedSince = time.Time{}
	} else if w.starvedSince.IsZero() {
		w.starvedSince = time.Now()
	} else if time.Since(w.starvedSince) >= w.DB.Timing.Idle {
		w.problem = fmt.Sprintf("may have waited for %s for a lock that this transaction holds (the pool has no "+
			"connection left to check that)", w.DB.Timing.Idle)
		w.rolledBack = true
		_ = w.Tx.SQL.Rollback() // the attempt fails either way
	}

	return w.problem == ""
}

func (w *lockWatch) inspect(conn store.IdleConn) {
	ctx, cancel := context.WithTimeout(context.Background(), w.DB.Timing.Idle)
	defer cancel()

	blocker, _ := w.inspector.FindBlocker(ctx, conn, w.backend) // after an error, the statement keeps running
	if blocker != w.blocker {
		w.blocker = blocker
		w.seen = 0
	}

	w.seen++
	switch {
	case blocker == store.OwnBlocker && w.seen >= ownChecks:
		w.problem = "waits for a lock that this transaction holds"
	case blocker == store.UnknownBlocker && w.seen >= unknownChecks:
		w.problem = "seems to wait for a lock that this transaction holds"
	case blocker == store.OtherBlocker && time.Duration(w.seen)*w.DB.Timing.Bypass >= w.DB.Timing.Idle:
		// Two handlers may be waiting for each other's transactions, in a deadlock that the server cannot see.
		w.problem = fmt.Sprintf("has waited for %s for a lock, perhaps that of a handler which waits in the same way",
			w.DB.Timing.Idle)
	default:
		return
	}

	_ = w.inspector.CancelStatement(ctx, conn, w.backend) // the attempt fails either way
}
