package session

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/storetest"
)

const (
	readA     = "SELECT n FROM a"
	readB     = "SELECT n FROM b"
	update    = "UPDATE a SET n = 1"
	updateRow = "UPDATE a SET n = 1 WHERE id = 1"
	addValues = "INSERT INTO a VALUES (1)"
	lockRow   = "SELECT n FROM a FOR UPDATE"
	copyRows  = "INSERT INTO a SELECT n FROM b"
	procedure = "CALL p()"

	// These steps are no statements.
	begin       = "begin a nested transaction"
	expose      = "take the transaction itself"
	nextHandler = "begin the next handler"
	ownQuery    = "run a query of the inbox"

	beginCommitted  = "begin a nested transaction at READ COMMITTED"
	beginRepeatable = "begin a nested transaction at REPEATABLE READ"
	commitNested    = "commit the nested transaction"
	switchScope     = "continue where the previous switch left, or outside the nested transaction"
)

type innoDB struct{ storetest.Engine }

func (innoDB) KeepsSnapshot() {}

func (innoDB) WeakestIsolation() sql.IsolationLevel { return sql.LevelReadUncommitted }

func (innoDB) DefaultIsolation(context.Context, *store.Tx) (sql.IsolationLevel, error) {
	return sql.LevelRepeatableRead, nil
}

// newFixtureAt returns a handler at a level that the inbox has chosen, or at the default level.
func newFixtureAt(t *testing.T, level sql.IsolationLevel) *fixture {
	t.Helper()

	f := newFixture(t, innoDB{})
	if level != sql.LevelRepeatableRead {
		f.session.isolation = level
		f.session.Adapt(0)
	}

	f.session.BeginCall(f.handler, false)

	return f
}

// steps returns the error of the last step. All other steps must succeed.
func (f *fixture) steps(steps ...string) (err error) {
	f.t.Helper()

	sc, parked := f.scope, f.scope

	for _, step := range steps {
		f.ok(err)

		switch step {
		case begin:
			sc = f.beginIn(sc)
		case beginCommitted:
			sc, err = sc.Begin(f.t.Context(), sql.LevelReadCommitted)
		case beginRepeatable:
			sc, err = sc.Begin(f.t.Context(), sql.LevelRepeatableRead)
		case commitNested:
			sc, err = f.scope, sc.Commit()
		case switchScope:
			sc, parked = parked, sc
		case expose:
			err = f.session.Expose()
		case nextHandler:
			f.session.Settle()
			f.session.BeginCall(f.handler, false)
		case ownQuery:
			sc.Tx().HasRead.Store(true)
		default:
			err = f.exec(sc, step)
		}
	}

	return err
}

func TestIsolation(t *testing.T) {
	t.Parallel()

	const (
		same         = sql.LevelDefault
		committed    = sql.LevelReadCommitted
		repeatable   = sql.LevelRepeatableRead
		serializable = sql.LevelSerializable
	)

	for name, c := range map[string]struct {
		level, needed sql.IsolationLevel
		steps         []string
	}{
		"writes around one run of reads":   {repeatable, same, []string{update, lockRow, readA, selectOne, readB, addValues, update}},
		"a subquery takes the snapshot":    {repeatable, same, []string{update, copyRows, update}},
		"handlers that only write":         {repeatable, same, []string{update, nextHandler, update, nextHandler, readA}},
		"only the transaction itself":      {repeatable, same, []string{update, expose, update, expose}},
		"a read after a write":             {repeatable, committed, []string{readA, update, readB}},
		"a read after an insert":           {repeatable, committed, []string{readA, addValues, readA}},
		"a read after a lock":              {repeatable, serializable, []string{readA, lockRow, readB}},
		"a subquery after a read":          {repeatable, serializable, []string{readA, copyRows}},
		"a read after a subquery":          {repeatable, serializable, []string{copyRows, readA}},
		"a procedure":                      {repeatable, serializable, []string{procedure}},
		"a read of an earlier handler":     {repeatable, committed, []string{readA, nextHandler, readB}},
		"a query of the inbox":             {repeatable, committed, []string{ownQuery, readA}},
		"a read and then exposure":         {repeatable, serializable, []string{readA, expose}},
		"exposure and then a read":         {repeatable, serializable, []string{expose, readA}},
		"exposure to two handlers":         {repeatable, serializable, []string{expose, nextHandler, expose}},
		"a repeated read":                  {repeatable, committed, []string{readA, readA}},
		"reads and inserts when lowered":   {committed, same, []string{readA, addValues, readA, begin, addValues}},
		"single updates when lowered":      {committed, same, []string{update, readA, begin, update}},
		"a row's update and reload":        {committed, same, []string{begin, updateRow, addValues, readA, updateRow}},
		"a read after a range's update":    {committed, serializable, []string{begin, update, readA}},
		"an insert after a range's update": {committed, serializable, []string{begin, update, addValues}},
		"a lock when lowered":              {committed, serializable, []string{lockRow}},
		"a subquery when lowered":          {committed, serializable, []string{copyRows}},
		"two nested reads when lowered":    {committed, serializable, []string{begin, readA, readB}},
		"exposure when lowered":            {committed, serializable, []string{expose}},
		"anything at the strictest level":  {serializable, same, []string{readA, update, readA, procedure, expose, nextHandler, copyRows}},

		"a BeginTx owns its snapshot": {repeatable, same, []string{update, begin, readA, lockRow, readA, copyRows, readB, commitNested, update}},
		"an owner at REPEATABLE READ": {repeatable, same, []string{beginRepeatable, readA, lockRow, readB}},
		"an owner through a subquery": {repeatable, same, []string{begin, copyRows, readA}},
		"no rows beside the owner":    {repeatable, same, []string{begin, readA, switchScope, selectOne, switchScope, lockRow, readB}},
		"a BeginTx at READ COMMITTED": {repeatable, serializable, []string{beginCommitted, readA, lockRow, readB}},
		"a read before a BeginTx":     {repeatable, serializable, []string{readA, begin, readB, lockRow, readB}},
		"a read after the owner":      {repeatable, serializable, []string{begin, readA, lockRow, commitNested, readB}},
		"a BeginTx after the owner":   {repeatable, serializable, []string{begin, readA, lockRow, commitNested, begin, readB}},
		"a BeginTx beside the owner":  {repeatable, serializable, []string{begin, readA, switchScope, begin, readB, lockRow, readB}},
		"a read beside the owner":     {repeatable, serializable, []string{begin, readA, switchScope, readB, switchScope, lockRow, readB}},
		"a write beside the owner":    {repeatable, serializable, []string{begin, readA, switchScope, update, switchScope, readB}},
		"a procedure of the owner":    {repeatable, serializable, []string{begin, readA, procedure}},
		"the inbox beside the owner":  {repeatable, serializable, []string{begin, copyRows, ownQuery, readA}},
		"exposure before a BeginTx":   {repeatable, serializable, []string{expose, begin, readA}},
		"a handler after the owner":   {repeatable, committed, []string{begin, readA, commitNested, nextHandler, begin, readB}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			f := newFixtureAt(t, c.level)
			err := f.steps(c.steps...)

			if got := f.session.NeededIsolation(); got != c.needed || (err == nil) != (c.needed == same) {
				t.Errorf("the handler got the error %v and needs %s, want %s", err, got, c.needed)
			}
		})
	}
}

func TestSettleJudgesAnExposureDuringAStatement(t *testing.T) {
	t.Parallel()

	f, query := newFixtureAt(t, sql.LevelRepeatableRead), sqltext.Parse(readA)
	f.ok(f.scope.Exec(t.Context(), &query, nil, f.session.Expose))

	if f.session.Settle(); f.session.NeededIsolation() != sql.LevelSerializable {
		t.Errorf("the session's failure is %v", f.session.Check())
	}
}

func TestPolling(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		loop             []string
		waited, patience time.Duration
		committed        bool
		want             error
	}{
		"releases the locks":         {loop: []string{readA}, waited: pollingTime, want: ErrMustRetry},
		"also if the loop writes":    {loop: []string{update, readA}, waited: writingPollingTime, want: ErrMustRetry},
		"is tolerated with patience": {loop: []string{readA}, waited: time.Hour, patience: 2 * time.Hour},
		"repeats no committed work":  {loop: []string{readA}, waited: time.Hour, committed: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			f := newFixtureAt(t, sql.LevelSerializable)
			f.session.Adapt(c.patience)
			f.session.mayHaveCommitted.Store(c.committed)

			for range pollingReads {
				f.ok(f.steps(c.loop...))
			}

			for key, r := range f.session.polling.reads {
				r.first = r.first.Add(-c.waited)
				f.session.polling.reads[key] = r
			}

			f.is(f.steps(c.loop...), c.want)

			if warned := f.handler.UnfitIsolation.Load(); warned != c.committed {
				t.Errorf("warned: %t", warned)
			}
		})
	}
}
