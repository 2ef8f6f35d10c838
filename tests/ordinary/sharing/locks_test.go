package sharing_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// race forces an order: a handler has locked a wallet, a request waits for that wallet, and the handler then needs a lock of
// database/sql or of a statement cache. The one exception is Stmt.closemu, which no driver can reach: "Stmt.Close waits for the
// statement's other users" (docs/data-layers.md).
type race struct {
	repository

	t        *testing.T
	observer *testdb.DB // another pool, so that the request gets the last connection that was used
	deposit  string
	kept     *sql.Stmt // deposit, prepared at the start

	requests sync.WaitGroup
}

// request starts a web request. Its timeout ends a deadlock before the deadlock watch does.
func (r *race) request(run func(ctx context.Context) error) {
	r.requests.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()

		if err := run(ctx); err != nil {
			r.t.Errorf("a request has failed: %v", err)
		}
	})
}

// block returns when a request waits for the handler's wallet.
func (r *race) block() {
	r.request(func(ctx context.Context) error { return errorOf(r.ExecContext(ctx, r.deposit, 1)) })
	r.observer.AwaitLock(r.t, r.deposit)
}

func (r *race) readWhenBlocked(result sql.Result, err error) error {
	if err != nil {
		return err
	}

	r.block()

	_, _ = result.LastInsertId() // PostgreSQL has none

	return errorOf(result.RowsAffected())
}

var races = map[string]func(ctx context.Context, r *race) error{
	"the result of a text": func(ctx context.Context, r *race) error {
		return r.readWhenBlocked(r.ExecContext(ctx, r.deposit, 1))
	},
	"the result of a prepared statement": func(ctx context.Context, r *race) error {
		return r.readWhenBlocked(r.kept.ExecContext(ctx, 1))
	},
	"a result of WithoutTx": func(ctx context.Context, r *race) error {
		return r.readWhenBlocked(r.ExecContext(inbox.WithoutTx(ctx), r.deposit, 2))
	},
	"the result of a worker that the handler waits for": func(_ context.Context, r *race) error {
		return <-running.Go(func() error { return r.readWhenBlocked(r.ExecContext(r.t.Context(), r.deposit, 2)) })
	},
	"closing its own statement": func(ctx context.Context, r *race) error {
		stmt, err := r.PrepareContext(ctx, r.deposit)
		if err != nil {
			return err
		}
		defer stmt.Close()

		_, err = stmt.ExecContext(ctx, 1)
		r.block()

		return err
	},
	"the last use of a closed statement": func(ctx context.Context, r *race) error {
		other, err := r.Conn(ctx) // has the virtual connection on which the statement was prepared
		if err != nil {
			return err
		}

		return r.transact(ctx, func(s session) error {
			_, err := s.tx.StmtContext(ctx, r.kept).ExecContext(ctx, 1)
			err = errors.Join(err, r.kept.Close(), other.Close())
			r.block()

			return err
		})
	},
	"an eviction": func(ctx context.Context, r *race) error {
		r.block()

		evicted := running.Go(r.kept.Close)

		return cmp.Or(<-evicted, errorOf(r.ExecContext(ctx, r.deposit, 1)))
	},
	"a statement cache on a full pool": func(ctx context.Context, r *race) error {
		r.block()
		r.tables.SetMaxOpenConns(2)

		c, locked := &cache{db: r.DB, stmts: make(map[string]*sql.Stmt)}, make(chan struct{})
		r.request(func(ctx context.Context) error {
			c.mu.Lock()
			defer c.mu.Unlock()

			close(locked)

			return errorOf(r.PrepareContext(ctx, "SELECT 1"))
		})
		<-locked

		return errorOf(c.exec(ctx, nil, r.deposit, []any{1}))
	},
}

func TestAHandlerDoesNotWaitForARequestThatWaitsForIt(t *testing.T) {
	t.Parallel()

	for name, handle := range races {
		testdb.ForEach(t, testdb.Servers, name, func(t *testing.T, db *testdb.DB) {
			s := fixture.New(t, db, fixture.Consumer("billing"), inbox.WithBatching(1))
			r := &race{repository: createTables(t, db), t: t}
			r.DB, r.deposit = s.Inbox.DB(), r.sql(depositOne)
			r.observer = testdb.Reopen(t, db.Engine, db.DSN, db.Schema)

			var err error

			r.kept, err = r.PrepareContext(t.Context(), r.deposit)
			require.OK(t, err)

			for range 3 {
				require.OK(t, errorOf(r.kept.ExecContext(t.Context(), 3)))
			}

			calls := 0
			err = s.Handle("1", func(ctx context.Context) error {
				calls++

				return cmp.Or(errorOf(r.ExecContext(ctx, r.deposit, 1)), handle(ctx, r))
			})

			r.requests.Wait()
			require.OK(t, err)
			require.Equal(t, "handler calls", calls, 1)
			s.Log.RequireWarnings(t)
		})
	}
}
