package handlertests_test

// RequireOnce must leave a handler's transaction as production has it.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// repository has the statements of a handler on Inbox.DB.
type repository struct {
	db              *sql.DB
	charges, insert string
}

func (r repository) read(ctx context.Context) error {
	return r.db.QueryRowContext(ctx, "SELECT count(*) FROM "+r.charges).Scan(new(int))
}

func (r repository) write(ctx context.Context, id string) error {
	_, err := r.db.ExecContext(ctx, r.insert, id)

	return err
}

func (r repository) writeInTx(ctx context.Context, id string, end func(*sql.Tx) error) error {
	tx, err := r.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // as repositories do

	if _, err := tx.ExecContext(ctx, r.insert, id); err != nil {
		return err
	}

	return end(tx)
}

// inTurn stops at the first error.
func inTurn(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}

	return nil
}

// judge runs RequireOnce for the charge "1" under StrictLogger, and returns the test's failures.
func judge(t *testing.T, db *testdb.DB, h func(context.Context, repository, message.Publisher) error, opts ...inbox.Option) string {
	t.Helper()

	r := &strictRecorder{TB: t}
	env := inboxtest.NewWith(t, db.DB, db.Engine.Dialect, append(opts, inbox.WithTable(db.Inbox()), inbox.WithLogger(inboxtest.StrictLogger(r)))...)
	repo := repository{env.Inbox.DB(), db.Table("charges"), db.Bind(`INSERT INTO ` + db.Table("charges") + ` (order_id) VALUES ($1)`)}
	env.Exec(t, `CREATE TABLE `+repo.charges+` (order_id text)`)

	events, err := env.Inbox.Publisher("events", running.NewPubSub(t))
	require.OK(t, err)

	var test sync.WaitGroup

	test.Go(func() {
		inboxtest.RequireOnce(r, env, func(msg *message.Message) error { return h(msg.Context(), repo, events) },
			order("1"), count(r, repo.charges+" WHERE order_id = '1'"))
	})
	test.Wait()

	return r.failure + strings.Join(r.warnings.All(), "")
}

// strictRecorder also records the failures of StrictLogger.
type strictRecorder struct {
	recorder

	warnings running.List[string]
}

func (r *strictRecorder) Errorf(format string, args ...any) {
	r.warnings.Add(fmt.Sprintf(format, args...))
}

func TestACorrectHandlerPassesUnderStrictLogger(t *testing.T) {
	t.Parallel()

	commit, rollBack := (*sql.Tx).Commit, (*sql.Tx).Rollback

	for name, h := range map[string]func(ctx context.Context, r repository) []func() error{
		"if it reads and then writes": func(ctx context.Context, r repository) []func() error {
			return []func() error{func() error { return r.read(ctx) }, func() error { return r.write(ctx, "1") }}
		},
		"if it begins several transactions": func(ctx context.Context, r repository) []func() error {
			return []func() error{
				func() error { return r.writeInTx(ctx, "undone", rollBack) },
				func() error { return r.writeInTx(ctx, "1", commit) },
				func() error { return r.writeInTx(ctx, "other", commit) },
			}
		},
		"if it tolerates a failed statement, and so needs savepoints": func(ctx context.Context, r repository) []func() error {
			_, _ = r.db.ExecContext(ctx, "DELETE FROM no_such_table")

			return []func() error{func() error { return r.write(ctx, "1") }}
		},
	} {
		for mode, opts := range map[string][]inbox.Option{"": nil, " in a batch": {inbox.WithBatching(8)}} {
			testdb.ForEach(t, testdb.All, name+mode, func(t *testing.T, db *testdb.DB) {
				require.Equal(t, "the failure", judge(t, db, func(ctx context.Context, r repository, _ message.Publisher) error {
					return inTurn(h(ctx, r)...)
				}, opts...), "")
			})
		}
	}
}

func TestAHandlerThatIsRepeatedAtAnotherIsolationLevel(t *testing.T) {
	t.Parallel()

	engines, accepted := []testdb.Engine{testdb.MySQL}, inbox.WithoutWarnings("serializable-handler")
	readAfterWrite := func(ctx context.Context, r repository) error {
		read := func() error { return r.read(ctx) }

		return inTurn(read, func() error { return r.writeInTx(ctx, "1", (*sql.Tx).Commit) }, read, func() error {
			return inbox.InTx(ctx, func(*sql.Tx) error { return nil })
		})
	}
	correct := func(ctx context.Context, r repository, _ message.Publisher) error { return readAfterWrite(ctx, r) }

	testdb.ForEach(t, engines, "gets production's warning", func(t *testing.T, db *testdb.DB) {
		require.ErrorNames(t, errors.New(judge(t, db, correct)), "serializable-handler")
	})

	testdb.ForEach(t, engines, "passes", func(t *testing.T, db *testdb.DB) {
		require.Equal(t, "the failure", judge(t, db, correct, accepted), "")
	})

	testdb.ForEach(t, engines, "gets a warning if it then publishes without its context", func(t *testing.T, db *testdb.DB) {
		failure := judge(t, db, func(ctx context.Context, r repository, events message.Publisher) error {
			return inTurn(func() error { return readAfterWrite(ctx, r) }, func() error { return events.Publish("paid", order("receipt")) })
		}, accepted)
		require.ErrorNames(t, errors.New(failure), "inboxtest: warning", "call_site", "was rolled back")
	})
}

func TestOnlyStrictLoggerFindsAReadWithoutTheContext(t *testing.T) {
	t.Parallel()

	h := func(ctx context.Context, r repository, _ message.Publisher) error {
		return inTurn(func() error { return r.write(ctx, "1") }, func() error { return r.read(context.Background()) })
	}

	testdb.ForEachDialect(t, "and warns", func(t *testing.T, db *testdb.DB) {
		require.Equal(t, "the failure is a warning", strings.HasPrefix(judge(t, db, h), "inboxtest: warning: "), true)
	})

	loadThenSave := func(lockClause string) func(context.Context, repository, message.Publisher) error {
		return func(ctx context.Context, r repository, _ message.Publisher) error {
			_, err := r.db.ExecContext(context.Background(), "SELECT order_id FROM "+r.charges+" "+lockClause)
			if err != nil {
				return err
			}

			return r.write(ctx, "1")
		}
	}

	testdb.ForEachDialect(t, "but misses a plain read before the first write", func(t *testing.T, db *testdb.DB) {
		require.Equal(t, "failures", judge(t, db, loadThenSave("")), "")
	})

	testdb.ForEachDialect(t, "but misses a read in another goroutine", func(t *testing.T, db *testdb.DB) {
		require.Equal(t, "failures", judge(t, db, func(ctx context.Context, r repository, _ message.Publisher) error {
			if err := r.write(ctx, "1"); err != nil {
				return err
			}

			return running.Concurrently(1, func(int) error { return r.read(context.Background()) })
		}), "")
	})

	testdb.ForEach(t, testdb.Servers, "and warns of a locking read before the first write", func(t *testing.T, db *testdb.DB) {
		require.ErrorNames(t, errors.New(judge(t, db, loadThenSave("FOR UPDATE"))), "inboxtest: warning: ", "read-without-context")
	})
}
