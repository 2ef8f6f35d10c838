package session

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"testing"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/storetest"
)

const (
	insert     = "INSERT a"
	insertB    = "INSERT b"
	selectOne  = "SELECT 1"
	violation  = "INSERT violation"
	setFirst   = "SAVEPOINT inbox_1"
	undoFirst  = "ROLLBACK TO SAVEPOINT inbox_1"
	closeFirst = "RELEASE SAVEPOINT inbox_1"
)

// fixture is a running handler and its session.
type fixture struct {
	*storetest.Server

	t       *testing.T
	session *Session
	handler *storetest.Handler
	scope   *Scope // outside any savepoint
}

func newFixture(t *testing.T, engine store.Engine) *fixture {
	t.Helper()

	f := &fixture{Server: storetest.New(t, engine), t: t, handler: new(storetest.Handler)}
	f.session = New(t.Context(), f.Begin(), engine, nil)
	f.scope = f.session.Scope(f.handler)

	return f
}

func (f *fixture) exec(sc *Scope, query string) error {
	parsed := sqltext.Parse(query)

	return sc.Exec(f.t.Context(), &parsed, nil, func() error {
		_, err := sc.Tx().SQL.ExecContext(f.t.Context(), query)

		return err
	})
}

func (f *fixture) beginIn(sc *Scope) *Scope {
	f.t.Helper()

	inner, err := sc.Begin(f.t.Context(), sql.LevelDefault)
	if err != nil {
		f.t.Fatal(err)
	}

	return inner
}

// is checks an error. If want is nil, err must be nil.
func (f *fixture) is(err, want error) {
	f.t.Helper()

	if !errors.Is(err, want) {
		f.t.Errorf("got the error %v, want %v", err, want)
	}
}

func (f *fixture) ok(err error) {
	f.t.Helper()
	f.is(err, nil)
}

func TestScopeRefusesEverythingAfterItsHandlerHasReturned(t *testing.T) {
	t.Parallel()

	f := newFixture(t, storetest.Engine{})
	inner := f.beginIn(f.scope)
	f.handler.Returned.Store(true)

	_, err := f.scope.BeginInTx()
	f.is(err, ErrEnded)
	f.is(f.exec(f.scope, insert), ErrEnded)
	f.is(f.scope.Use(t.Context(), func() error { return nil }), ErrEnded)
	f.is(inner.Commit(), ErrEnded)
	f.Expect(setFirst)
}

func TestSettleFailsTheSessionIfASavepointIsOpen(t *testing.T) {
	t.Parallel()

	f := newFixture(t, storetest.Engine{})
	f.beginIn(f.scope)

	if f.session.Settle(); f.session.Check() == nil {
		t.Error("the transaction may be committed")
	}
}

func TestConflictInterruptsTheHandlerAndStaysItsError(t *testing.T) {
	t.Parallel()

	f := newFixture(t, storetest.Engine{})
	ctx, cancel := context.WithCancelCause(t.Context())
	f.session.SetInterrupt(cancel)

	f.is(f.exec(f.scope, "UPDATE deadlock"), storetest.ErrDeadlock)
	f.is(context.Cause(ctx), ErrMustRetry)
	f.is(f.exec(f.scope, insert), ErrMustRetry)
	f.is(f.session.Explain(nil), storetest.ErrDeadlock)
	f.is(f.session.Explain(errors.New("replaced")), storetest.ErrDeadlock)
	f.Expect("UPDATE deadlock")
}

func TestIgnoredFailureAsksForGuards(t *testing.T) {
	t.Parallel()

	f := newFixture(t, storetest.Engine{})

	f.is(f.exec(f.scope, violation), storetest.ErrViolation)
	f.is(f.exec(f.scope, insert), ErrMustRetry)
	f.Expect(violation)

	if !f.session.NeedsGuards() {
		t.Error("NeedsGuards = false")
	}
}

func TestGuardedStatementFailsAlone(t *testing.T) {
	t.Parallel()

	f := newFixture(t, storetest.Engine{})
	f.handler.Guards.Store(true)

	f.is(f.exec(f.scope, violation), storetest.ErrViolation)
	f.ok(f.exec(f.scope, insert))
	f.ok(f.session.Check())
	f.Expect(setFirst, violation, undoFirst, closeFirst, setFirst, insert, closeFirst)
}

func TestPrepareIsGuardedAndUseIsNot(t *testing.T) {
	t.Parallel()

	f := newFixture(t, storetest.Engine{})
	f.handler.Guards.Store(true)

	f.ok(f.scope.Use(t.Context(), func() error { return nil }))
	f.Expect()

	f.is(f.scope.Prepare(t.Context(), func() error { return storetest.ErrViolation }), storetest.ErrViolation)
	f.Expect(setFirst, undoFirst, closeFirst)
}

func TestInterruptedStatementFailsTheSession(t *testing.T) {
	t.Parallel()

	f := newFixture(t, storetest.Engine{})
	ctx, cancel := context.WithCancel(t.Context())

	f.is(f.scope.Exec(ctx, &sqltext.Statement{}, nil, func() error {
		cancel()

		return errors.New("connection closed")
	}), context.Canceled)
	f.is(f.session.Check(), context.Canceled)
}

func TestLeftoversCloseTheConnection(t *testing.T) {
	t.Parallel()

	const lock, unlock, set = "SELECT pg_advisory_lock(1)", "SELECT pg_advisory_unlock(1)", "SET a = 1"

	for name, c := range map[string]struct {
		statements      []string
		commits, closes bool
	}{
		"held lock":            {statements: []string{lock}, commits: true, closes: true},
		"released lock":        {statements: []string{lock, selectOne, unlock}, commits: true},
		"write under a lock":   {statements: []string{lock, insert, unlock}, commits: true},
		"failed lock":          {statements: []string{lock + ", violation"}, closes: true},
		"setting and commit":   {statements: []string{set}, commits: true},
		"setting and rollback": {statements: []string{set}, closes: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			f := newFixture(t, storetest.Engine{})
			for _, statement := range c.statements {
				_ = f.exec(f.scope, statement)
			}

			if c.commits {
				f.ok(f.scope.Tx().Commit(t.Context()))
			}

			f.scope.Tx().End(nil)

			if closed := f.Pool.Stats().OpenConnections == 0; closed != c.closes {
				t.Errorf("closed: %t", closed)
			}
		})
	}
}

// recordingGuard records the argument of each Admit.
type recordingGuard struct {
	store.Guard

	mayEndTx []bool
}

func (g *recordingGuard) Admit(_ context.Context, mayEndTx bool) error {
	g.mayEndTx = append(g.mayEndTx, mayEndTx)

	return nil
}

func TestGuardLearnsWhichStatementsMayEndTheTransaction(t *testing.T) {
	t.Parallel()

	for _, batch := range []bool{false, true} {
		f, guard := newFixture(t, storetest.Engine{}), new(recordingGuard)
		f.scope.Tx().Guard, f.scope.Tx().Batch = guard, batch

		f.ok(f.exec(f.scope, insert))
		f.ok(f.exec(f.scope, "DO charge()"))
		f.ok(f.exec(f.scope, "SAVEPOINT own"))
		f.beginIn(f.scope)

		if want := []bool{false, true, batch, batch}; !slices.Equal(guard.mayEndTx, want) {
			t.Errorf("batch %t: mayEndTx = %v, want %v", batch, guard.mayEndTx, want)
		}
	}
}

func TestBatchFailsBeforeAStatementThatMayCommit(t *testing.T) {
	t.Parallel()

	for _, c := range []struct {
		statement string
		guard     store.Guard
		want      error
	}{
		{"COMMIT", nil, errCommitInBatch},
		{"CALL charge()", nil, nil},
		{"CALL charge()", new(recordingGuard), errCommitInBatch},
	} {
		f := newFixture(t, storetest.Engine{})
		f.scope.Tx().Guard, f.scope.Tx().Batch = c.guard, true

		if f.exec(f.scope, c.statement) != nil {
			f.Expect()
		}

		f.is(f.session.Check(), c.want)
	}
}
