package ordinary_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// These cases need an observer besides the repository, so they do not fit into the table.

func newJoinedRepository(t *testing.T, db *testdb.DB, opts ...inbox.Option) (*repository, *inbox.Inbox, fixture.Log) {
	t.Helper()

	consumer := inbox.WithConsumer(func(msg *message.Message) string { return cmp.Or(msg.Metadata.Get("consumer"), "billing") })

	r := newRepository(t, db)
	s := fixture.New(t, db, append(opts, consumer)...)
	r.DB = s.Inbox.DB()

	return r, s.Inbox, s.Log
}

func TestWithConsumerTxOptions(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Servers, "raises the level of one consumer, also in a batching handler", func(t *testing.T, db *testdb.DB) {
		r, ib, _ := newJoinedRepository(t, db, inbox.WithConsumerTxOptions("ledger", serializable), inbox.WithBatching(events))
		db.SetMaxOpenConns(1)

		handler := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			return nil, r.transact(msg.Context(), serializable, func(*sql.Tx) error { return nil })
		})

		var errs [events]error

		require.OK(t, running.Concurrently(events, func(i int) error {
			msg := message.NewMessage(watermill.NewUUID(), nil)
			msg.Metadata.Set("consumer", []string{"ledger", "billing"}[i%2])
			_, errs[i] = handler(msg)

			return nil
		}))

		for i := 0; i < events; i += 2 {
			require.OK(t, errs[i])
			require.ErrorNames(t, errs[i+1], "Serializable", "WithConsumerTxOptions")
		}
	})

	t.Run("refuses bad values", func(t *testing.T) {
		t.Parallel()

		db := testdb.Open(t, testdb.SQLite) // New does not connect

		for cause, option := range map[string]inbox.Option{
			"empty":    inbox.WithConsumerTxOptions("", serializable),
			"nil":      inbox.WithConsumerTxOptions("a", nil),
			"ReadOnly": inbox.WithConsumerTxOptions("a", &sql.TxOptions{ReadOnly: true}),
			"Snapshot": inbox.WithConsumerTxOptions("a", &sql.TxOptions{Isolation: sql.LevelSnapshot}),
		} {
			require.ErrorNames(t, errorOf(inbox.New(db.DB, inbox.Postgres, option)), "WithConsumerTxOptions", cause)
		}
	})
}

func TestPrepare(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "checks a statement as the pool does, and the handler may continue", func(t *testing.T, db *testdb.DB) {
		r, ib, _ := newJoinedRepository(t, db)
		prepare := func(ctx context.Context, db *sql.DB) string {
			prepared, err := db.PrepareContext(ctx, "SELEC 1")
			if err != nil {
				return err.Error()
			}
			defer prepared.Close()

			return "accepted"
		}

		var got string

		require.OK(t, deliver(t, ib, "billing", func(ctx context.Context) error {
			got = prepare(ctx, r.DB)

			return countUp(ctx, r, 0)
		}))
		require.Equal(t, "result", got, prepare(t.Context(), db.DB))
		require.Equal(t, "balance", db.Int(t, r.sql(balance)), 101)
	})
}

func TestPgx(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "a failed transaction behaves as on the pool", func(t *testing.T, db *testdb.DB) {
		r, ib, _ := newJoinedRepository(t, db)
		pool, err := pgxpool.New(t.Context(), db.DSN)
		require.OK(t, err)
		t.Cleanup(pool.Close)

		joined := pgxinbox.NewPool(ib, pool)
		observe := func(ctx context.Context) (seen []any) {
			for _, readsFirst := range []bool{true, false} {
				for _, end := range []func(pgx.Tx, context.Context) error{pgx.Tx.Commit, pgx.Tx.Rollback} {
					tx, err := joined.Begin(ctx)
					if err != nil {
						return append(seen, err)
					}

					seen = append(seen, errorOf(tx.Exec(ctx, r.sql(book), 1)), errorOf(tx.Exec(ctx, "SELECT 1 / 0")) != nil)

					if booked := -1; readsFirst {
						err := joined.QueryRow(ctx, r.sql(movements)).Scan(&booked)
						seen = append(seen, err, booked)
					}

					seen = append(seen, errorOf(tx.Exec(ctx, "SELECT 1")) != nil, end(tx, ctx), tx.Rollback(ctx))
				}
			}

			return seen
		}

		var got []any

		require.OK(t, deliver(t, ib, "billing", func(ctx context.Context) error {
			got = observe(ctx)

			return nil
		}))
		require.Equal(t, "results", got, observe(t.Context()))
	})
}

func TestSessionState(t *testing.T) {
	t.Parallel()

	errFailed := errors.New("failed on purpose")

	for name, between := range map[string]func(ctx context.Context, r *repository, conn *sql.Conn) error{
		"success": func(context.Context, *repository, *sql.Conn) error { return nil },
		"failure": func(context.Context, *repository, *sql.Conn) error { return errFailed },
		"a failed statement": func(ctx context.Context, r *repository, conn *sql.Conn) error {
			return r.exec(ctx, conn, "INSERT INTO {accounts} (id, balance) VALUES (1, 0)")
		},
	} {
		testdb.ForEach(t, testdb.Servers, "that was reset reaches nobody after "+name, func(t *testing.T, db *testdb.DB) {
			r, ib, _ := newJoinedRepository(t, db)
			db.SetMaxOpenConns(1)

			set, get := "SELECT set_config('app.tenant', $1, false)", "SELECT length(coalesce(current_setting('app.tenant', true), ''))"
			if r.isMySQL() {
				set, get = "SET @tenant = $1", "SELECT length(coalesce(@tenant, ''))"
			}

			_ = deliver(t, ib, "billing", func(ctx context.Context) error { // it fails where between does
				return r.onConn(ctx, func(conn *sql.Conn) error {
					defer r.exec(context.Background(), conn, set, "") //nolint:errcheck // as repositories do

					return cmp.Or(r.exec(ctx, conn, set, "acme"), between(ctx, r, conn))
				})
			})
			require.Equal(t, "length of the tenant", db.Int(t, get), 0)
			require.Equal(t, "connections in use", db.Stats().InUse, 0)
		})
	}

	testdb.ForEach(t, testdb.Servers, "of a Conn that outlives its handler reaches nobody", func(t *testing.T, db *testdb.DB) {
		r, ib, _ := newJoinedRepository(t, db)
		db.SetMaxOpenConns(1)

		require.OK(t, r.onConn(t.Context(), func(conn *sql.Conn) error {
			return deliver(t, ib, "billing", func(ctx context.Context) error {
				return r.exec(ctx, conn, "CREATE TEMPORARY TABLE scratch (n integer)")
			})
		}))
		db.Exec(t, "CREATE TEMPORARY TABLE scratch (n integer)")
	})
}

// awaitDeposit returns a handler that polls until a deposit is visible, which commits after its first read.
func awaitDeposit(r *repository, deposit func()) func(ctx context.Context) error {
	deposit = sync.OnceFunc(deposit)

	return func(ctx context.Context) error {
		for {
			if amount, err := r.number(ctx, r, balance); err != nil || amount > 100 {
				return err
			}

			deposit()
			time.Sleep(20 * time.Millisecond)
		}
	}
}

func TestSnapshot(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Servers, "a loop sees another commit", func(t *testing.T, db *testdb.DB) {
		r, ib, _ := newJoinedRepository(t, db)
		require.OK(t, deliver(t, ib, "billing", awaitDeposit(r, func() { require.OK(t, countUp(t.Context(), &repository{db.DB, db}, 0)) })))
	})

	testdb.ForEach(t, mysql, "a loop sees another commit after its consumer has needed SERIALIZABLE", func(t *testing.T, db *testdb.DB) {
		r, ib, _ := newJoinedRepository(t, db)
		deposited := make(chan error, 1)

		require.OK(t, deliver(t, ib, "billing", func(ctx context.Context) error { return withdrawAfterRead(ctx, r, 0) }))
		require.OK(t, deliver(t, ib, "billing", awaitDeposit(r, func() {
			go func() { deposited <- countUp(t.Context(), r, 0) }()
		})))
		require.OK(t, <-deposited)
	})

	testdb.ForEach(t, mysql, "a handler that needs both levels commits with a warning", func(t *testing.T, db *testdb.DB) {
		r, ib, log := newJoinedRepository(t, db)

		require.OK(t, deliver(t, ib, "billing", func(ctx context.Context) error {
			err := withdrawAfterRead(ctx, r, 0)

			for i := 0; i < 7 && err == nil; i++ {
				_, err = r.number(ctx, r, balance)

				time.Sleep(200 * time.Millisecond)
			}

			return err
		}))
		require.Equal(t, "movements", db.Int(t, r.sql(movements)), 1)
		require.ErrorNames(t, errors.New(fmt.Sprint(log.Errors())), "SERIALIZABLE", "WithoutTx")
	})

	for name, handle := range map[string]func(ctx context.Context, r *repository, event int) error{
		"a lock before the first read": withdraw,
		"reads of different rows, and then writes": func(ctx context.Context, r *repository, event int) error {
			byID := "SELECT count(*) FROM {accounts} WHERE id = $1"

			return cmp.Or(errorOf(r.number(ctx, r, byID, 1)), errorOf(r.number(ctx, r, byID, 2)), shareMutex(ctx, r, event), incrementUnderRowLock(ctx, r, event))
		},
	} {
		testdb.ForEach(t, mysql, name+" need no second call", func(t *testing.T, db *testdb.DB) {
			r, ib, _ := newJoinedRepository(t, db)
			calls := 0

			require.OK(t, deliver(t, ib, "billing", func(ctx context.Context) error {
				calls++

				return handle(ctx, r, 0)
			}))
			require.Equal(t, "calls", calls, 1)
		})
	}
}

func TestDoomedTransaction(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Servers, "refuses later calls, and the inbox repeats the attempt", func(t *testing.T, db *testdb.DB) {
		r, ib, _ := newJoinedRepository(t, db)

		deadlock := "DO $$ BEGIN RAISE SQLSTATE '40P01'; END $$"
		if r.isMySQL() {
			deadlock = "SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213, MESSAGE_TEXT = 'Deadlock'"
		}

		var first, later error

		require.OK(t, deliver(t, ib, "billing", func(ctx context.Context) error {
			if first != nil {
				return countUp(ctx, r, 0)
			}

			first = r.transact(ctx, nil, func(tx *sql.Tx) error { return r.exec(ctx, tx, deadlock) })
			later = r.transact(context.WithoutCancel(ctx), nil, func(*sql.Tx) error { return nil })

			return errors.New("the repository's own error")
		}))
		require.Equal(t, "the first error looks retryable", looksRetryable(first), true)
		require.ErrorNames(t, later, "cannot continue")
		require.Equal(t, "a later error looks retryable", looksRetryable(later), false)
		require.Equal(t, "balance", db.Int(t, r.sql(balance)), 101)
	})
}
