package ordinary_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const (
	disableChecks = "SET foreign_key_checks = 0"
	deadlock      = "SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213"
)

// withoutChecks runs a statement that disables foreign key checks, and then fn. On a pool it always restores the setting.
func withoutChecks(ctx context.Context, r *repository, disable string, fn func(tx *sql.Tx) error) error {
	ctx = context.WithoutCancel(ctx)

	return r.transact(ctx, nil, func(tx *sql.Tx) error {
		defer r.exec(ctx, tx, "SET foreign_key_checks = 1") //nolint:errcheck // as repositories do

		if err := r.exec(ctx, tx, disable); err != nil {
			return err
		}

		return fn(tx)
	})
}

// MySQL's rollback keeps a session's settings, and the inbox refuses the restoring statement once its transaction has failed.
func TestSettingThatTheHandlerCannotRestore(t *testing.T) {
	t.Parallel()

	requireChecks := func(t *testing.T, db *testdb.DB) {
		t.Helper()
		require.Equal(t, "foreign_key_checks of the pool's next user", db.Int(t, "SELECT @@foreign_key_checks"), 1)
	}

	for name, c := range map[string]struct {
		options []inbox.Option
		handle  func(ctx context.Context, r *repository) error
		failure string
	}{
		"a deadlock": {failure: "1213", handle: func(ctx context.Context, r *repository) error {
			return withoutChecks(ctx, r, disableChecks, func(tx *sql.Tx) error { return r.exec(ctx, tx, deadlock) })
		}},
		"a deadlock in the same call": {failure: "1213", handle: func(ctx context.Context, r *repository) error {
			return withoutChecks(ctx, r, disableChecks+"; "+deadlock, func(*sql.Tx) error { return nil })
		}},
		"overlapping transactions": {failure: "nested transaction", handle: func(ctx context.Context, r *repository) error {
			return withoutChecks(ctx, r, disableChecks, func(*sql.Tx) error {
				return r.transact(ctx, nil, func(inner *sql.Tx) error {
					return cmp.Or(r.exec(ctx, inner, book, 1), r.exec(ctx, r, book, 2), inner.Rollback())
				})
			})
		}},
		"WithTxTimeout": {
			options: []inbox.Option{inbox.WithTxTimeout(time.Second)},
			failure: "WithTxTimeout",
			handle: func(ctx context.Context, r *repository) error {
				return withoutChecks(ctx, r, disableChecks, func(*sql.Tx) error {
					<-ctx.Done()

					return ctx.Err()
				})
			},
		},
	} {
		testdb.ForEach(t, mysql, "reaches nobody after "+name, func(t *testing.T, db *testdb.DB) {
			r, ib, _ := newJoinedRepository(t, db, c.options...)
			db.SetMaxOpenConns(1)

			require.ErrorNames(t, deliver(t, ib, "billing", func(ctx context.Context) error { return c.handle(ctx, r) }), c.failure)
			requireChecks(t, db)
		})
	}

	testdb.ForEach(t, mysql, "reaches nobody after WithHandlerTimeout", func(t *testing.T, db *testdb.DB) {
		r, ib, _ := newJoinedRepository(t, db)
		db.SetMaxOpenConns(1)

		disabled, released := make(chan struct{}), make(chan struct{})
		noteDisabled := sync.OnceFunc(func() { close(disabled) })

		broker := fixture.Serve(t, ib, func(msg *message.Message) error {
			return withoutChecks(msg.Context(), r, disableChecks, func(*sql.Tx) error {
				noteDisabled()
				<-released

				return nil
			})
		}, inbox.WithHandlerTimeout(time.Second), inbox.WithBackoff(time.Second, time.Second))

		defer close(released)

		broker <- message.NewMessage("e1", nil)

		require.Await(t, "the handler to disable the checks", disabled)
		requireChecks(t, db) // waits for the only connection
	})
}

func TestTemporaryTableThatTheHandlerCannotDrop(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, mysql, "does not fail the next attempt", func(t *testing.T, db *testdb.DB) {
		r, ib, _ := newJoinedRepository(t, db)
		db.SetMaxOpenConns(1)

		statements := []string{deadlock, "INSERT INTO {movements} VALUES (1, 1)"} // of the first attempt, and of the second

		require.OK(t, deliver(t, ib, "billing", func(ctx context.Context) error {
			statement := statements[0]
			statements = statements[1:]

			return r.transact(ctx, nil, func(tx *sql.Tx) error {
				if err := r.exec(ctx, tx, "CREATE TEMPORARY TABLE scratch (n integer)"); err != nil {
					return err
				}
				defer r.exec(ctx, tx, "DROP TEMPORARY TABLE scratch") //nolint:errcheck // as repositories do

				return r.exec(ctx, tx, statement)
			})
		}))
		require.Equal(t, "movements", db.Int(t, r.sql(movements)), 1)
	})
}

func TestSettingOfAFailedHandler(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, postgres, "costs no connection where the rollback undoes it", func(t *testing.T, db *testdb.DB) {
		r, ib, _ := newJoinedRepository(t, db)
		db.SetMaxOpenConns(1)

		backend, errFailed := db.Int(t, "SELECT pg_backend_pid()"), errors.New("failed on purpose")

		require.ErrorIs(t, deliver(t, ib, "billing", func(ctx context.Context) error {
			return cmp.Or(r.exec(ctx, r, "SET app.tenant = 'acme'"), errFailed)
		}), errFailed)
		require.Equal(t, "length of the tenant", db.Int(t, "SELECT length(coalesce(current_setting('app.tenant', true), ''))"), 0)
		require.Equal(t, "backend", db.Int(t, "SELECT pg_backend_pid()"), backend)
	})
}
