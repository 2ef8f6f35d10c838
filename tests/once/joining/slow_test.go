package joining_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// idleLimit stands for the minute after which PostgreSQL ends an idle transaction. A pause of the test's process stops
// the pings, so the limit must outlast a pause of a second.
const idleLimit = 2 * time.Second

func newImpatientService(t *testing.T, db *testdb.DB, opts ...inbox.Option) *service {
	t.Helper()
	db.SetTiming(t, func(d *timing.Durations) { d.Idle = idleLimit })

	return newService(t, db, opts...)
}

// callSlowService waits for longer than a transaction may be idle.
func callSlowService() error {
	time.Sleep(idleLimit * 3 / 2)

	return nil
}

// withIdleLimit gives MySQL the limit that the inbox sets by itself on PostgreSQL.
func withIdleLimit(t *testing.T, db *testdb.DB) *testdb.DB {
	t.Helper()

	if db.Engine != testdb.MySQL {
		return db
	}

	limit := "wait_timeout"
	if db.Int(t, "SELECT version() LIKE '%MariaDB%'") == 1 {
		limit = "idle_transaction_timeout"
	}

	return testdb.Reopen(t, db.Engine, fmt.Sprintf("%s&%s=%.0f", db.DSN, limit, idleLimit.Seconds()), db.Schema)
}

func TestSlowHandler(t *testing.T) {
	t.Parallel()

	for suffix, batching := range map[string]int{"": 1, " in a batch": 8} {
		testdb.ForEach(t, testdb.All, "commits with one warning"+suffix, func(t *testing.T, db *testdb.DB) {
			s := newImpatientService(t, db, inbox.WithBatching(batching))
			s.batched = batching > 1

			require.OK(t, s.handle(t, func(ctx context.Context) error {
				tx, _ := inbox.TxFromContext(ctx)

				return cmp.Or(s.WriteEffect(ctx, tx, "before"), callSlowService(), s.Write(ctx, "after"))
			}))
			s.RequireOnce(t, "before", "after")
			s.requireWarnings(t, "slow handler", 1)
		})
	}

	testdb.ForEach(t, postgres, "gets no second warning for a ping during a statement", func(t *testing.T, db *testdb.DB) {
		s := newImpatientService(t, db)

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			tx, _ := inbox.TxFromContext(ctx)

			return cmp.Or(s.WriteEffect(ctx, tx, "before"), callSlowService(),
				errorOf(s.joined.ExecContext(ctx, "SELECT pg_sleep($1)", (idleLimit/2).Seconds())))
		}))
		s.requireWarnings(t, "slow handler", 1)
	})

	testdb.ForEach(t, postgres, "may wait between two rows", func(t *testing.T, db *testdb.DB) {
		s := newImpatientService(t, db)

		var values []string

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			return s.eachRow(ctx, abc, func(value string) error {
				if values = append(values, value); value == "a" {
					return callSlowService()
				}

				return nil
			})
		}))
		require.Equal(t, "values", values, []string{"a", "b", "c"})
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "may wait between two rows of pgx", func(t *testing.T, db *testdb.DB) {
		s := newImpatientService(t, db)
		pool := openPgxPool(t, s.DSN)

		var values []string

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			rows, _ := pgxinbox.NewPool(s.Inbox, pool).Query(ctx, abc)
			defer rows.Close()

			for err := callSlowService(); err == nil && rows.Next(); {
				values = append(values, string(rows.RawValues()[0]))
			}

			return rows.Err()
		}))
		require.Equal(t, "values", values, []string{"a", "b", "c"})
	})

	testdb.ForEach(t, testdb.Servers, "is not pinged while rows of the transaction itself are open", func(t *testing.T, db *testdb.DB) {
		s, values := newImpatientService(t, db), 0

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			tx, _ := inbox.TxFromContext(ctx)

			rows, err := tx.QueryContext(ctx, abc)
			if err != nil {
				return err
			}
			defer rows.Close()

			for time.Sleep(idleLimit * 3 / 8); rows.Next(); {
				values++
			}

			return rows.Err()
		}))
		require.Equal(t, "values", values, 3)
	})

	testdb.ForEach(t, testdb.Servers, "runs once with ib.DB()", func(t *testing.T, db *testdb.DB) {
		s, calls := newImpatientService(t, withIdleLimit(t, db)), 0

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			calls++

			return cmp.Or(s.Write(ctx, "before"), callSlowService(), s.Write(ctx, "after"))
		}))
		require.Equal(t, "calls", calls, 1)
		s.requireWarnings(t, "slow-handler", 1)
	})

	testdb.ForEach(t, testdb.Servers, "with TxFromContext is repeated at most once per consumer", func(t *testing.T, db *testdb.DB) {
		s, calls := newImpatientService(t, withIdleLimit(t, db)), 0

		for _, effect := range []string{"first", "second"} {
			require.OK(t, s.handle(t, func(ctx context.Context) error {
				calls++
				tx, _ := inbox.TxFromContext(ctx)

				return cmp.Or(s.WriteEffect(ctx, tx, effect), callSlowService())
			}))
		}

		s.RequireOnce(t, "first", "second")
		s.requireWarnings(t, "", 1)

		if db.Engine == testdb.PGX {
			require.Equal(t, "calls", calls, 2)
			s.requireWarnings(t, "slow-handler", 1)
		} else {
			require.Equal(t, "calls", calls, 3)
			s.requireWarnings(t, "cannot ping", 1)
		}
	})

	// lib/pq does not know that the rows of a prepared statement are open.
	testdb.ForEach(t, testdb.Servers, "may wait between two rows of a prepared statement", func(t *testing.T, db *testdb.DB) {
		s := newImpatientService(t, withIdleLimit(t, db))

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			tx, _ := inbox.TxFromContext(ctx)

			stmt, err := tx.PrepareContext(ctx, abc)
			if err != nil {
				return err
			}
			defer stmt.Close()

			rows, err := stmt.QueryContext(ctx)
			if err != nil {
				return err
			}
			defer rows.Close()

			var all, value string

			for rows.Next() {
				if all == "a" {
					err = callSlowService()
				}

				err = cmp.Or(err, rows.Scan(&value))
				all += value
			}

			require.Equal(t, "values of each call", all, "abc")

			return cmp.Or(err, rows.Err(), s.WriteEffect(ctx, tx, all))
		}))
		s.RequireOnce(t, "abc")
	})

	testdb.ForEach(t, testdb.ExceptPgdriver(testdb.PQ), "is not pinged during a COPY", func(t *testing.T, db *testdb.DB) {
		s := newImpatientService(t, db)

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			return s.transact(ctx, func(tx *sql.Tx) error {
				copying, err := tx.PrepareContext(ctx, "COPY "+s.Table("effects")+" (event) FROM STDIN")
				if err != nil {
					return err
				}
				defer copying.Close()

				return cmp.Or(errorOf(copying.Exec("a")), callSlowService(), errorOf(copying.Exec("b")), errorOf(copying.Exec()))
			})
		}))
		s.RequireOnce(t, "a", "b")
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PQ}, "does not wait for its own lock for ever in a full pool", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, func(d *timing.Durations) { d.Bypass = check })

		s := newImpatientService(t, db)
		s.SetMaxOpenConns(2)

		require.ErrorNames(t, s.handle(t, func(ctx context.Context) error {
			const lock = "SELECT pg_advisory_xact_lock(hashtext($1))"

			tx, _ := inbox.TxFromContext(ctx)

			return cmp.Or(errorOf(tx.ExecContext(ctx, "SET LOCAL idle_in_transaction_session_timeout = 0")),
				errorOf(tx.ExecContext(ctx, lock, s.Schema)), errorOf(s.joined.Exec(lock, s.Schema)))
		}), "slow_test.go:", "the pool has no connection left")
	})

	testdb.ForEach(t, postgres, "loses its locks when its host vanishes", func(t *testing.T, db *testdb.DB) {
		behindWire, line := db.ThroughWire(t)
		vanishing, surviving := newImpatientService(t, behindWire), newService(t, db)
		vanished, ended := make(chan struct{}), make(chan error, 1)

		handled := make(chan struct{})

		go func() {
			ended <- vanishing.deliverTo(t.Context(), "1", func(ctx context.Context) error {
				err := cmp.Or(vanishing.Write(ctx, "vanished"), callSlowService())

				line.Hush()
				close(vanished)
				<-handled

				return err
			})
		}()

		require.Await(t, "the host to vanish", vanished)
		require.OK(t, surviving.deliverTo(t.Context(), "1", func(ctx context.Context) error { return surviving.Write(ctx, "survived") }))
		line.Speak()
		line.Cut()
		close(handled)
		_ = require.Await(t, "the first handler", ended) // it fails, or finds the duplicate
		surviving.RequireOnce(t, "survived")
	})

	testdb.ForEach(t, postgres, "two handlers that wait for each other through the pool do not wait for ever", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, func(d *timing.Durations) { d.Bypass = check })

		s, locked := newImpatientService(t, db), [2]chan struct{}{make(chan struct{}), make(chan struct{})}
		s.SetMaxOpenConns(5)

		lock := func(ctx context.Context, i int) error {
			return errorOf(s.joined.ExecContext(ctx, "SELECT pg_advisory_xact_lock(hashtext($1), $2)", s.Schema, i))
		}

		err := running.Concurrently(2, func(i int) error {
			return s.handle(t, func(ctx context.Context) error {
				err := lock(ctx, i)
				close(locked[i])
				<-locked[1-i]

				return errors.Join(err, lock(context.Background(), 1-i))
			})
		})
		require.ErrorNames(t, err, "slow_test.go:", "waits in the same way")
	})
}
