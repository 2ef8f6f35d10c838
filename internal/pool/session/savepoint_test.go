package session

import (
	"context"
	"database/sql"
	"testing"

	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/storetest"
)

func TestNestedTransactionsAreSavepoints(t *testing.T) {
	t.Parallel()

	f := newFixture(t, storetest.Engine{})
	outer := f.beginIn(f.scope)
	inner := f.beginIn(outer)

	f.ok(f.exec(inner, insert))
	f.ok(inner.Rollback())
	f.ok(outer.Commit())
	f.Expect(setFirst, "SAVEPOINT inbox_2", insert, "ROLLBACK TO SAVEPOINT inbox_2", "RELEASE SAVEPOINT inbox_2", closeFirst)

	f.is(outer.Rollback(), sql.ErrTxDone)
	f.is(f.exec(outer, insert), sql.ErrTxDone)
	f.ok(f.session.Check())
	f.Expect()
}

func TestCommitRollsBackAfterAFailedStatement(t *testing.T) {
	t.Parallel()

	f := newFixture(t, storetest.Engine{})
	inner := f.beginIn(f.scope)

	f.is(f.exec(inner, violation), storetest.ErrViolation)
	f.is(inner.Commit(), ErrRolledBack)
	f.ok(f.session.Check())
	f.Expect(setFirst, violation, undoFirst, closeFirst)
}

func TestAbortedSavepointIsRolledBackBeforeAStatementOutsideIt(t *testing.T) {
	t.Parallel()

	f := newFixture(t, storetest.Engine{})
	inner := f.beginIn(f.scope)

	f.is(f.exec(inner, violation), storetest.ErrViolation)
	f.ok(f.exec(f.scope, insert))
	f.ok(inner.Rollback()) // as if deferred
	f.Expect(setFirst, violation, undoFirst, closeFirst, insert)
}

func TestSavepointIsRolledBackWhenItsContextEnds(t *testing.T) {
	t.Parallel()

	f := newFixture(t, storetest.Engine{})
	ctx, cancel := context.WithCancel(t.Context())

	inner, err := f.scope.Begin(ctx, sql.LevelDefault)
	f.ok(err)
	cancel()

	f.ok(f.exec(f.scope, insert))
	f.is(inner.Commit(), sql.ErrTxDone)
	f.Expect(setFirst, undoFirst, closeFirst, insert)
}

func TestRollbackNeverUndoesAWriteFromOutsideTheSavepoint(t *testing.T) {
	t.Parallel()

	f := newFixture(t, storetest.Engine{})

	reader := f.beginIn(f.scope)
	f.ok(f.exec(f.scope, insertB))
	f.ok(reader.Rollback())
	f.Expect(setFirst, insertB, closeFirst)

	writer := f.beginIn(f.scope)
	f.ok(f.exec(writer, insert))
	f.ok(f.exec(f.scope, insertB))
	f.is(writer.Rollback(), errOverlap)
	f.is(f.session.Check(), errOverlap)
	f.Expect(setFirst, insert, insertB)
}

func TestCheckpointRestoresAnAbortedTransaction(t *testing.T) {
	t.Parallel()

	f := newFixture(t, storetest.Engine{})

	restore, err := f.session.Checkpoint(1)
	f.ok(err)
	f.is(f.exec(f.scope, violation), storetest.ErrViolation)
	f.ok(restore())
	f.ok(f.session.Check())
	f.Expect("SAVEPOINT inbox_checkpoint_1", violation, "ROLLBACK TO SAVEPOINT inbox_checkpoint_1")
}

const renew = "renew the spare"

// spareEngine is a [store.SpareKeeper].
type spareEngine struct{ storetest.Engine }

func (spareEngine) CanKeepSpare(*store.Tx) bool { return true }
func (spareEngine) RenewSpare() string          { return renew }
func (spareEngine) ReleaseSpare() string        { return closeFirst }

// write runs a statement in a nested transaction, and ends that with end.
func (f *fixture) write(statement string, end func(*Scope) error) error {
	f.t.Helper()

	inner := f.beginIn(f.scope)
	f.ok(f.exec(inner, statement))

	return end(inner)
}

func TestSpareSavesRoundTrips(t *testing.T) {
	t.Parallel()

	f := newFixture(t, spareEngine{})

	f.ok(f.write(insert, (*Scope).Commit))
	f.Expect(setFirst, insert)

	f.ok(f.write(insert, (*Scope).Rollback))
	f.Expect(renew, insert, undoFirst)

	f.ok(f.write(insert, (*Scope).Commit)) // the rollback has left an empty spare
	f.Expect(insert)

	f.ok(f.session.ReleaseSpare())
	f.Expect(closeFirst)
}

func TestSpareIsRenewedAfterAStatementHasRunInIt(t *testing.T) {
	t.Parallel()

	f := newFixture(t, spareEngine{})

	f.ok(f.write(insert, (*Scope).Rollback))
	f.ok(f.exec(f.scope, insertB))
	f.ok(f.write(insert, (*Scope).Rollback)) // must not undo insertB
	f.Expect(setFirst, insert, undoFirst, insertB, renew, insert, undoFirst)
}

func TestSpareIsNotUsedOnceUserCodeMayHandleSavepoints(t *testing.T) {
	t.Parallel()

	exposed := newFixture(t, spareEngine{})
	exposed.ok(exposed.session.Expose())
	exposed.ok(exposed.write(insert, (*Scope).Commit))
	exposed.Expect(setFirst, insert, closeFirst)

	readOnly := newFixture(t, spareEngine{})
	readOnly.ok(readOnly.write("SET TRANSACTION READ ONLY", (*Scope).Commit))
	readOnly.Expect(setFirst, "SET TRANSACTION READ ONLY", closeFirst)
}

func TestBatchOmitsSavepointsUntilARollbackNeedsOne(t *testing.T) {
	t.Parallel()

	f := newFixture(t, spareEngine{})
	f.session.BeginCall(f.handler, true)

	f.ok(f.write(insert, (*Scope).Commit))
	f.ok(f.write(selectOne, (*Scope).Rollback))

	if f.session.SavepointUse().Needed {
		t.Error("a commit or a read has needed a savepoint")
	}

	f.is(f.write(insertB, (*Scope).Rollback), ErrMustRetry)
	f.is(f.session.Check(), errNoSavepoint)
	f.Expect(insert, selectOne, insertB)

	if !f.session.SavepointUse().Needed {
		t.Error("the rollback of a write has needed no savepoint")
	}
}

func TestBatchNeedsTheSavepointThatUndoesOuterWork(t *testing.T) {
	t.Parallel()

	for _, statement := range []string{insert, "SELECT violation"} {
		f := newFixture(t, spareEngine{})
		f.session.BeginCall(f.handler, true)

		outer := f.beginIn(f.scope)
		inner := f.beginIn(outer)

		_ = f.exec(outer, statement)

		f.is(inner.Rollback(), ErrMustRetry)
		f.is(f.session.Check(), errNoSavepoint)
	}
}
