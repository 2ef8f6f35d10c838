// Package lessons_test tests that the processes of one build share what they have learned about a handler's transaction, so that
// only the first process repeats the handler.
package lessons_test

import (
	"cmp"
	"context"
	"database/sql"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	// A lesson is dropped if its query exceeds the limit, which a busy machine can cause.
	testdb.SetDefaultDuration("Lesson", require.Patience)

	process.Main(childVariable, runChild)
	leaks.Verify(m)
}

// handler does an event's work through repo, which is Inbox.DB or, without the inbox, the pool.
type handler func(ctx context.Context, db *testdb.DB, repo *sql.DB, id string) error

func countEffects(ctx context.Context, db *testdb.DB, repo *sql.DB, condition string) (n int, err error) {
	err = repo.QueryRowContext(ctx, "SELECT count(*) FROM "+db.Table("effects")+" WHERE "+condition).Scan(&n)

	return n, err
}

// learner needs savepoints on PostgreSQL, where it ignores a failed statement. On MySQL it needs READ COMMITTED, because it
// reads, writes and reads, as ent's UpdateOne does.
func learner(ctx context.Context, db *testdb.DB, repo *sql.DB, id string) error {
	if db.Engine.Dialect == inbox.Postgres {
		_, _ = repo.ExecContext(ctx, "SELECT 1 / 0")

		return db.WriteEffect(ctx, repo, id)
	}

	_, before := countEffects(ctx, db, repo, "1 = 1")
	written := db.WriteEffect(ctx, repo, id)
	_, after := countEffects(ctx, db, repo, "2 = 2")

	return cmp.Or(before, written, after)
}

// locker needs SERIALIZABLE at READ COMMITTED, but not at the server's level.
func locker(ctx context.Context, db *testdb.DB, repo *sql.DB, id string) error {
	_, err := countEffects(ctx, db, repo, "event = 'none' FOR UPDATE")

	return cmp.Or(err, db.WriteEffect(ctx, repo, id))
}

// observer writes the effect "stable" if its second read misses another connection's commit, and otherwise "current".
func observer(ctx context.Context, db *testdb.DB, repo *sql.DB, id string) error {
	before, first := countEffects(ctx, db, repo, "1 = 1")
	committed := db.WriteEffect(context.Background(), db, "beside "+id)
	after, second := countEffects(ctx, db, repo, "2 = 2")

	view := "stable"
	if after != before {
		view = "current"
	}

	return cmp.Or(first, committed, second, db.WriteEffect(ctx, repo, view))
}

// instance is a new inbox of this executable, like a process after a restart.
type instance struct{ *fixture.Service }

func start(t *testing.T, db *testdb.DB, opts ...inbox.Option) instance {
	t.Helper()

	return instance{fixture.New(t, db, append(opts, fixture.Consumer("billing"))...)}
}

// calls handles a new event, and returns how often that has called the handler.
func (i instance) calls(t *testing.T, h handler) int {
	t.Helper()

	var calls atomic.Int32

	id := watermill.NewUUID()

	require.OK(t, i.Handle(id, func(ctx context.Context) error {
		calls.Add(1)

		return h(ctx, i.DB, i.Inbox.DB(), id)
	}))

	return int(calls.Load())
}

// onEachServer does not sample, because each engine has a lesson of its own.
func onEachServer(t *testing.T, test testdb.Test) {
	t.Helper()

	for _, engine := range testdb.Servers {
		testdb.ForEach(t, []testdb.Engine{engine}, "on", test)
	}
}

func onMySQL(t *testing.T, test testdb.Test) {
	t.Helper()
	testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, "on", test)
}
