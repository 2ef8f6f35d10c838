package session

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
	"github.com/watermill-inbox/inbox/internal/store/storetest"
)

// execElsewhere runs a statement outside any savepoint on another goroutine, until it has finished or waits for its turn.
func (f *fixture) execElsewhere(query string) <-chan error {
	done := make(chan error, 1)

	go func() { done <- f.exec(f.scope, query) }()

	synctest.Wait()

	return done
}

func TestTurnAnotherGoroutineWaitsForTheEndOfASavepoint(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, storetest.Engine{})
		inner := f.beginIn(f.scope)
		done, began := f.execElsewhere(insertB), time.Now()

		f.ok(f.exec(inner, insert))
		f.ok(inner.Rollback())
		f.ok(<-done)
		f.Expect(setFirst, insert, undoFirst, closeFirst, insertB)

		if waited := time.Since(began); waited > 0 {
			t.Errorf("the goroutine has waited %s after the savepoint's end", waited)
		}
	})
}

func TestTurnAnIdleSavepointIsShared(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, storetest.Engine{})
		inner, began := f.beginIn(f.scope), time.Now()

		f.ok(<-f.execElsewhere(insertB)) // the savepoint's goroutine waits for the statement
		f.ok(inner.Commit())
		f.Expect(setFirst, insertB, closeFirst)

		if waited := time.Since(began); waited != f.session.turnLimit {
			t.Errorf("the statement has waited %s", waited)
		}
	})
}

func TestTurnAStatementDoesNotWaitForAnInTx(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, storetest.Engine{})

		_, err := f.scope.BeginInTx()
		f.ok(err)
		f.execElsewhere(insert)
		f.Expect("SAVEPOINT inbox_intx_1", insert)
	})
}

func TestCallbackGetsAnErrorInsteadOfADeadlock(t *testing.T) {
	t.Parallel()

	f := newFixture(t, storetest.Engine{})

	f.ok(f.scope.Use(t.Context(), func() error {
		defer f.scope.EnterCallback()()

		if f.exec(f.scope, insert) == nil {
			t.Error("the statement has succeeded")
		}

		return nil
	}))
	f.ok(f.exec(f.scope, insertB))
	f.Expect(insertB)
}

// result is an open [Result].
type result struct {
	driverCtx           context.Context
	buffered, discarded bool
	err                 error // of Buffer
}

func (r *result) Buffer() error {
	r.buffered = true

	return r.err
}

func (r *result) Discard() error {
	r.discarded = true

	return nil
}

func (f *fixture) query(ctx context.Context, r *result) *Cursor {
	f.t.Helper()

	parsed := sqltext.Parse(selectOne)

	cursor, err := f.scope.Query(ctx, &parsed, nil, r, func(ctx context.Context) error {
		r.driverCtx = ctx

		return nil
	})
	if err != nil {
		f.t.Fatal(err)
	}

	return cursor
}

func readRow() (done bool, err error) { return false, nil }

func TestCursorStreamsUntilTheNextStatement(t *testing.T) {
	t.Parallel()

	f, r := newFixture(t, storetest.Engine{}), new(result)
	cursor := f.query(t.Context(), r)

	if f.ok(cursor.Read(readRow)); r.buffered {
		t.Error("the result was buffered without need")
	}

	if f.ok(f.exec(f.scope, insert)); !r.buffered {
		t.Error("a statement was sent during an open result")
	}

	f.ok(cursor.Read(readRow))
}

func TestCursorReturnsAnErrorThatOccurredWhileItWasBuffered(t *testing.T) {
	t.Parallel()

	f := newFixture(t, storetest.Engine{})
	cursor := f.query(t.Context(), &result{err: storetest.ErrDeadlock})

	f.is(f.exec(f.scope, insert), ErrMustRetry)
	f.is(cursor.Read(readRow), storetest.ErrDeadlock)
	f.Expect()
}

func TestCursorIsDiscardedWhenTheHandlerReturns(t *testing.T) {
	t.Parallel()

	f, r := newFixture(t, storetest.Engine{}), new(result)
	cursor := f.query(t.Context(), r)

	if f.session.Settle(); !r.discarded {
		t.Error("the result is still open")
	}

	f.is(cursor.Read(readRow), ErrEnded)
	f.ok(f.session.Check())
}

func TestCursorInterruptsTheDriverOnlyWhileACallerWaits(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		f, r := newFixture(t, storetest.Engine{}), new(result)
		ctx, cancel := context.WithCancel(t.Context())
		cursor := f.query(ctx, r)

		cancel()
		synctest.Wait()
		f.ok(r.driverCtx.Err())

		began := time.Now()

		f.is(cursor.Read(func() (bool, error) {
			<-r.driverCtx.Done() // the server is silent

			return true, r.driverCtx.Err()
		}), context.Canceled)

		if waited := time.Since(began); waited != drainLimit {
			t.Errorf("the driver was interrupted after %s", waited)
		}
	})
}
