package joining_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jmoiron/sqlx"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// check is the shortened interval at which the inbox checks statements that bypass the transaction.
const check = 100 * time.Millisecond

// onPool runs a test with a pool of the given size and short checks, with and without batching.
func onPool(t *testing.T, engines []testdb.Engine, size int, sentence string, test func(t *testing.T, s *service), opts ...inbox.Option) {
	t.Helper()

	for suffix, batching := range map[string]int{"": 1, " with batching": 8} {
		testdb.ForEach(t, engines, sentence+suffix, func(t *testing.T, db *testdb.DB) {
			test(t, newCounterService(t, db, size, append([]inbox.Option{inbox.WithBatching(batching)}, opts...)...))
		})
	}
}

// onWaivedPool is onPool for a program that has waived the refusal of a write without a context.
func onWaivedPool(t *testing.T, engines []testdb.Engine, size int, sentence string, test func(t *testing.T, s *service)) {
	t.Helper()
	onPool(t, engines, size, sentence, test, waiveWrites)
}

var waiveWrites = inbox.WithoutWarnings("write-without-context")

// handleMany delivers n events to one handler at once.
func (s *service) handleMany(t *testing.T, n int, fn func(ctx context.Context) error) []error {
	t.Helper()

	handler := s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) { return nil, fn(msg.Context()) })
	errs := make([]error, n)
	done := running.Go(func() error {
		return running.Concurrently(n, func(i int) error {
			_, errs[i] = handler(newMessage(t.Context()))

			return nil
		})
	})

	require.OK(t, require.Await(t, "the handlers", done))

	return errs
}

func (s *service) increment() string {
	return "UPDATE " + s.Table("counter") + " SET n = n + 1 WHERE id = 1"
}

func (s *service) readCounter(lockClause string) string {
	return "SELECT n FROM " + s.Table("counter") + " WHERE id = 1 " + lockClause
}

func (s *service) count(t *testing.T) int {
	t.Helper()

	return s.Int(t, "SELECT n FROM "+s.Table("counter"))
}

// nextLine returns the call site that follows the caller's line.
func nextLine() string {
	_, file, line, _ := runtime.Caller(1)

	return file + ":" + strconv.Itoa(line+1)
}

// reportedSites returns the call sites of the logged errors.
func (s *service) reportedSites() (sites []any) {
	for _, logged := range s.Log.Captured()[watermill.ErrorLogLevel] {
		sites = append(sites, logged.Fields["call_site"])
	}

	return sites
}

func TestDroppedContext(t *testing.T) {
	t.Parallel()

	dropped := context.Background()

	onPool(t, testdb.All, 5, "a write is refused, and is reported once per call site", func(t *testing.T, s *service) {
		var sites [3]atomic.Value

		for _, err := range s.handleMany(t, 8, func(context.Context) error {
			sites[0].Store(nextLine())
			_, _ = s.joined.Exec(s.InsertEffect(), "plain")
			sites[1].Store(nextLine())
			_, _ = sqlx.NewDb(s.joined, s.Engine.Dialect.String()).NamedExec("INSERT INTO "+s.Table("effects")+" (event) VALUES (:e)", map[string]any{"e": "sqlx"})

			if s.Engine == testdb.SQLite { // a second transaction cannot begin
				return nil
			}

			return s.transact(dropped, func(tx *sql.Tx) error {
				sites[2].Store(nextLine())
				return errorOf(tx.Exec(s.InsertEffect(), "in tx"))
			})
		}) {
			require.ErrorNames(t, err, "the write at "+sites[0].Load().(string), "(write-without-context)")
		}

		want := slices.DeleteFunc([]any{sites[0].Load(), sites[1].Load(), sites[2].Load()}, func(site any) bool { return site == nil })
		require.Equal(t, "call sites", s.reportedSites(), want)
		s.RequireOnce(t)
	})

	onWaivedPool(t, testdb.Servers, 5, "with a waiver, a write uses the pool in silence", func(t *testing.T, s *service) {
		require.ErrorIs(t, s.handle(t, func(ctx context.Context) error {
			separate := s.transact(dropped, func(tx *sql.Tx) error { return s.WriteEffect(ctx, tx, "in tx") })

			return cmp.Or(s.Write(dropped, "plain"), separate, errFailed)
		}), errFailed)
		require.Equal(t, "the writes have survived", slices.Sorted(maps.Keys(s.Effects(t))), []string{"in tx", "plain"})
		s.Log.RequireWarnings(t)
	})

	onPool(t, testdb.Postgres, 5, "a statement that may not write rows is only reported", func(t *testing.T, s *service) {
		require.OK(t, s.handle(t, func(context.Context) error {
			return cmp.Or(
				errorOf(s.joined.Exec("SELECT pg_notify('orders', 'placed')")),
				errorOf(s.joined.Exec("CREATE TABLE IF NOT EXISTS "+s.Table("archive")+" (id integer)")),
			)
		}))
		s.requireWarnings(t, "write-without-context", 2)
	})

	onPool(t, testdb.All, 5, "correct code is not reported", func(t *testing.T, s *service) {
		require.OK(t, errors.Join(s.handleMany(t, 8, func(ctx context.Context) error {
			prepared, err := s.joined.Prepare(s.InsertEffect())
			if err != nil {
				return err
			}
			defer prepared.Close()

			inbox.AfterCommit(ctx, func(context.Context) { _ = s.Write(dropped, "after the commit") })

			if s.Engine != testdb.SQLite {
				err = cmp.Or(s.Write(inbox.WithoutTx(ctx), "on purpose"), running.Concurrently(1, func(int) error { return s.Write(dropped, "of a request") }))
			}

			return cmp.Or(err, s.read(dropped), errorOf(prepared.ExecContext(ctx, "prepared")),
				s.transact(ctx, func(tx *sql.Tx) error { return errorOf(tx.Exec(s.InsertEffect(), "in a savepoint")) }))
		})...))
		s.Log.RequireWarnings(t)
	})

	onPool(t, testdb.Servers, 5, "a middleware that recovers a panic can write while another handler runs", func(t *testing.T, s *service) {
		var written error

		recovering := func(int) error {
			defer func() {
				_ = recover()
				written = s.Write(dropped, "recovered")
			}()

			return errorOf(s.Inbox.Middleware(func(*message.Message) ([]*message.Message, error) { panic(errFailed) })(newMessage(dropped)))
		}

		require.OK(t, s.handle(t, func(context.Context) error { return running.Concurrently(1, recovering) }))
		require.OK(t, written)
		s.RequireOnce(t, "recovered")
		s.requireWarnings(t, "lacks the handler's context", 0)
	})

	onPool(t, testdb.All, 5, "a read is reported once the handler has written", func(t *testing.T, s *service) {
		var site atomic.Value

		require.OK(t, errors.Join(s.handleMany(t, 4, func(ctx context.Context) error {
			err := cmp.Or(s.read(dropped), s.read(ctx), s.read(dropped), errorOf(s.joined.ExecContext(ctx, s.increment())),
				s.read(inbox.WithoutTx(ctx)), s.joined.QueryRow("SELECT 1").Scan(new(int)))

			site.Store(nextLine())
			return cmp.Or(err, s.joined.QueryRow("SELECT n FROM "+s.Table("counter")).Scan(new(int)))
		})...))
		require.Equal(t, "call sites", s.reportedSites(), []any{site.Load()})
		s.requireWarnings(t, "read-without-context", 1)
	})

	for clause, engines := range map[string][]testdb.Engine{
		"FOR UPDATE": testdb.Servers, "FOR NO KEY UPDATE": testdb.Postgres, "FOR SHARE": testdb.Postgres, "LOCK IN SHARE MODE": {testdb.MySQL},
	} {
		onPool(t, engines, 5, "a read with "+clause+" is refused", func(t *testing.T, s *service) {
			var site string

			require.ErrorNames(t, s.handle(t, func(context.Context) error {
				site = nextLine()
				return s.joined.QueryRow(s.readCounter(clause)).Scan(new(int))
			}), "the locking read at", "(read-without-context)")
			require.Equal(t, "call sites", s.reportedSites(), []any{site})
			s.Log.RequireWarnings(t, "read-without-context")
		})
	}

	onPool(t, testdb.Servers, 5, "a locking read is not reported if it joins or is deliberate", func(t *testing.T, s *service) {
		lock := func(ctx context.Context, s *service) error {
			return s.joined.QueryRowContext(ctx, s.readCounter("FOR UPDATE")).Scan(new(int))
		}

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			request := running.Concurrently(1, func(int) error { return lock(dropped, s) })

			return cmp.Or(request, s.read(dropped), lock(inbox.WithoutTx(ctx), s), lock(ctx, s))
		}))
		s.Log.RequireWarnings(t)

		joining := newService(t, s.DB, inbox.WithAutoJoin())
		require.OK(t, joining.handle(t, func(context.Context) error { return lock(dropped, joining) }))
		joining.Log.RequireWarnings(t)
	})

	onPool(t, testdb.Servers, 5, "a read is reported after TxFromContext", func(t *testing.T, s *service) {
		require.OK(t, s.handle(t, func(ctx context.Context) error {
			tx, _ := inbox.TxFromContext(ctx)

			return cmp.Or(s.WriteEffect(ctx, tx, "unseen"), s.read(dropped))
		}))
		s.Log.RequireWarnings(t, "read-without-context")
	})

	onPool(t, []testdb.Engine{testdb.PQ, testdb.PGX}, 5, "generating an id is no write", func(t *testing.T, s *service) {
		s.Exec(t, "CREATE SEQUENCE "+s.Table("ids"))

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			return cmp.Or(s.Write(ctx, "own"), s.joined.QueryRow("SELECT nextval($1)", s.Table("ids")).Scan(new(int)),
				s.joined.QueryRow("SELECT gen_random_uuid()").Scan(new(string)))
		}))
		s.Log.RequireWarnings(t)
	})

	for _, size := range []int{3, 5} {
		onPool(t, testdb.All, size, fmt.Sprintf("handlers leave a connection free in a pool of %d", size), func(t *testing.T, s *service) {
			require.OK(t, errors.Join(s.handleMany(t, 40, func(ctx context.Context) error {
				return cmp.Or(errorOf(s.joined.ExecContext(ctx, s.increment())), s.read(dropped), s.QueryRow("SELECT 1").Scan(new(int)))
			})...))
			require.Equal(t, "increments", s.count(t), 40)
		})
	}

	onPool(t, testdb.All, 1, "a pool of one gets an error", func(t *testing.T, s *service) {
		for _, err := range s.handleMany(t, 2, func(context.Context) error { return s.read(dropped) }) {
			require.ErrorNames(t, err, "main_test.go:", "whole pool of 1", "SetMaxOpenConns to 3")
		}
	})

	onPool(t, testdb.Servers, 2, "a pool of two gets an error if a duplicate holds the other connection", func(t *testing.T, s *service) {
		id, duplicate := watermill.NewUUID(), make(chan error, 1)
		deliver := func(fn func() error) error { return s.Handle(id, func(context.Context) error { return fn() }) }

		require.ErrorNames(t, deliver(func() error {
			go func() { duplicate <- deliver(func() error { return nil }) }()

			require.Eventually(t, "the duplicate has begun", func() bool { return s.Stats().InUse == 2 })

			return s.read(dropped)
		}), "whole pool of 2")
		require.OK(t, require.Await(t, "the duplicate", duplicate))
	})

	onWaivedPool(t, testdb.All, 5, "a write that waits for the handler's lock fails the attempt, even if that is ignored", func(t *testing.T, s *service) {
		var site atomic.Value

		for _, err := range s.handleMany(t, 2, func(ctx context.Context) error {
			tx, _ := inbox.TxFromContext(ctx)
			_, err := tx.ExecContext(ctx, s.increment())

			site.Store(nextLine())
			_, _ = s.joined.Exec(s.increment())

			return err
		}) {
			require.ErrorNames(t, err, site.Load().(string), "lock that this transaction holds")
		}

		require.Equal(t, "increments", s.count(t), 0)
	})

	onPool(t, testdb.All, 5, "with WithoutTx only the statement fails", func(t *testing.T, s *service) {
		var detached error

		require.OK(t, s.handleMany(t, 1, func(ctx context.Context) error {
			_, err := s.joined.ExecContext(ctx, s.increment())
			_, detached = s.joined.ExecContext(inbox.WithoutTx(ctx), s.increment())

			return err
		})[0])
		require.ErrorNames(t, detached, "dropped_test.go:", "lock that this transaction holds")
		require.Equal(t, "increments", s.count(t), 1)
		s.requireWarnings(t, "", 0)
	})

	onWaivedPool(t, testdb.All, 5, "waiting for the handler's lock counts towards WithMaxAttempts", func(t *testing.T, s *service) {
		var calls atomic.Int64

		router := message.NewDefaultRouter(nil)

		broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
		require.OK(t, broker.Publish("orders", newMessage(t.Context())))
		require.OK(t, errorOf(s.Inbox.AddConsumerHandler(router, "billing", "orders", broker, func(msg *message.Message) error {
			calls.Add(1)

			return cmp.Or(errorOf(s.joined.ExecContext(msg.Context(), s.increment())), errorOf(s.joined.Exec(s.increment())))
		}, inbox.WithMaxAttempts(1))))

		stop := running.Run(t, router)
		testdb.AwaitDead(t, s.Inbox, 1)
		stop()
		require.Equal(t, "calls", calls.Load(), 1)
		require.Equal(t, "increments", s.count(t), 0)
	})

	onWaivedPool(t, testdb.Servers, 5, "a slow statement, and a wait for another lock, are not interrupted", func(t *testing.T, s *service) {
		sleep := "SELECT pg_sleep(0.8)"
		if s.Engine == testdb.MySQL {
			sleep = "SELECT sleep(0.8)"
		}

		other := s.Hold(t, s.increment())

		require.OK(t, s.handleMany(t, 1, func(ctx context.Context) error {
			err := cmp.Or(s.Write(ctx, "own"), errorOf(s.joined.Exec(sleep)))
			time.AfterFunc(8*check, func() { _ = other.Commit() })

			return cmp.Or(err, errorOf(s.joined.Exec(s.increment())))
		})[0])
		require.Equal(t, "increments", s.count(t), 2)
	})

	onPool(t, []testdb.Engine{testdb.MySQL}, 5, "a role that cannot see locks gets the error too", func(t *testing.T, s *service) {
		db := asLimitedUser(t, s.DB)
		db.SetTiming(t, func(d *timing.Durations) { d.Bypass = check / 10 })

		limited := newService(t, db, waiveWrites)
		limited.SetMaxOpenConns(5)
		require.ErrorNames(t, limited.handle(t, func(ctx context.Context) error {
			return cmp.Or(errorOf(limited.joined.ExecContext(ctx, s.increment())), errorOf(limited.joined.Exec(s.increment())))
		}), "dropped_test.go:", "seems to wait")
		require.Equal(t, "increments", s.count(t), 0)
	})
}

func TestDroppedContextWithPgx(t *testing.T) {
	t.Parallel()

	dropped, engines := context.Background(), []testdb.Engine{testdb.PGX}

	open := func(t *testing.T, s *service, size int) (*pgxpool.Pool, *pgxinbox.Pool) {
		t.Helper()

		pool := openPgxPool(t, s.DSN+"&pool_max_conns="+strconv.Itoa(size))

		return pool, pgxinbox.NewPool(s.Inbox, pool)
	}

	onPool(t, engines, 5, "each kind of write is refused, and releases its connection", func(t *testing.T, s *service) {
		pool, joined := open(t, s, 2)

		var batch pgx.Batch

		batch.Queue("SELECT pg_notify('orders', 'placed')")
		batch.Queue(s.increment())

		for _, write := range []func(){
			func() { _, _ = joined.Exec(dropped, s.increment()) },
			func() { _ = joined.QueryRow(dropped, s.increment()+" RETURNING n").Scan(new(int)) },
			func() { _ = joined.QueryRow(dropped, s.readCounter("FOR UPDATE")).Scan(new(int)) },
			func() { _ = joined.SendBatch(dropped, &batch).Close() },
			func() {
				_, _ = joined.CopyFrom(dropped, pgx.Identifier{s.Schema, "effects"}, []string{"event"}, pgx.CopyFromRows([][]any{{"copied"}}))
			},
			func() {
				_ = pgx.BeginFunc(dropped, joined, func(tx pgx.Tx) error { return errorOf(tx.Exec(dropped, s.increment())) })
			},
		} {
			require.ErrorNames(t, s.handle(t, func(context.Context) error {
				write()

				return nil
			}), "dropped_test.go:", "lacks the handler's context")
		}

		s.RequireOnce(t)
		require.Equal(t, "increments", s.count(t), 0)
		require.Equal(t, "connections in use", pool.Stat().AcquiredConns(), 0)
	})

	onWaivedPool(t, engines, 5, "with a waiver, each write uses the pool and releases its connection", func(t *testing.T, s *service) {
		pool, joined := open(t, s, 2)

		require.ErrorIs(t, s.handleMany(t, 1, func(context.Context) error {
			return cmp.Or(useAllOfPgx(dropped, s, joined), errFailed)
		})[0], errFailed)
		s.RequireOnce(t, pgxEffects...)
		require.Equal(t, "connections in use", pool.Stat().AcquiredConns(), 0)
	})

	onWaivedPool(t, engines, 5, "each kind of write fails on the handler's lock", func(t *testing.T, s *service) {
		_, joined := open(t, s, 2)

		var batch pgx.Batch

		batch.Queue(s.increment())

		for _, write := range []func() error{
			func() error { return errorOf(joined.Exec(dropped, s.increment())) },
			func() error { return joined.QueryRow(dropped, s.increment()+" RETURNING n").Scan(new(int)) },
			func() error { return joined.SendBatch(dropped, &batch).Close() },
			func() error {
				return pgx.BeginFunc(dropped, joined, func(tx pgx.Tx) error { return errorOf(tx.Exec(dropped, s.increment())) })
			},
		} {
			require.ErrorNames(t, s.handleMany(t, 1, func(ctx context.Context) error {
				return cmp.Or(errorOf(joined.Exec(ctx, s.increment())), write())
			})[0], "dropped_test.go:", "lock that this transaction holds")
		}

		require.Equal(t, "increments", s.count(t), 0)
	})

	testdb.ForEach(t, engines, "a shared pool of one gets an error", func(t *testing.T, db *testdb.DB) {
		pool := openPgxPool(t, db.DSN+"&pool_max_conns=1")

		shared := db.WithPool(t, testdb.OnPool(pool))
		shared.SetTiming(t, func(d *timing.Durations) { d.Bypass = check })

		s := newService(t, shared, inbox.WithoutPreparedStatements())
		require.ErrorNames(t, s.handle(t, func(context.Context) error { return pgxinbox.NewPool(s.Inbox, pool).Ping(dropped) }), "whole pool of 1")
	})
}
