package joining_test

import (
	"cmp"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// idleLimit stands for the minute after which PostgreSQL ends an idle transaction.
const idleLimit = time.Second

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

func TestSlowHandler(t *testing.T) {
	t.Parallel()

	postgres := []testdb.Engine{testdb.PQ, testdb.PGX}

	for suffix, batching := range map[string]int{"": 1, " in a batch": 8} {
		testdb.ForEach(t, testdb.All, "commits with one warning"+suffix, func(t *testing.T, db *testdb.DB) {
			s := newImpatientService(t, db, inbox.WithBatching(batching))
			s.batched = batching > 1

			require.OK(t, s.handle(t, func(ctx context.Context) error {
				tx, _ := inbox.TxFromContext(ctx)

				return cmp.Or(s.writeWith(ctx, tx, "before"), callSlowService(), s.write(ctx, "after"))
			}))
			s.RequireOnce(t, "before", "after")
			s.requireWarnings(t, "store-then-process", 1)
		})
	}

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
		pool, err := pgxpool.New(t.Context(), s.DSN)
		require.OK(t, err)
		t.Cleanup(pool.Close)

		var values []string

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			rows, _ := pgxinbox.NewPool(s.inbox, pool).Query(ctx, abc)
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

	testdb.ForEach(t, postgres, "loses its locks when its host vanishes", func(t *testing.T, db *testdb.DB) {
		behindWire, line := db.ThroughWire(t)
		vanishing, surviving := newImpatientService(t, behindWire), newService(t, db)
		vanished, ended := make(chan struct{}), make(chan error, 1)

		deliver := func(s *service, fn func(ctx context.Context) error) error {
			return errorOf(s.inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				return nil, fn(msg.Context())
			})(message.NewMessageWithContext(t.Context(), "1", nil)))
		}

		handled := make(chan struct{})

		go func() {
			ended <- deliver(vanishing, func(ctx context.Context) error {
				err := cmp.Or(vanishing.write(ctx, "vanished"), callSlowService())

				line.Hush()
				close(vanished)
				<-handled

				return err
			})
		}()

		require.Await(t, "the host to vanish", vanished)
		require.OK(t, deliver(surviving, func(ctx context.Context) error { return surviving.write(ctx, "survived") }))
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

		err := concurrently(2, func(i int) error {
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
