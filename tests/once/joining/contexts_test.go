package joining_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"syscall"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestContexts(t *testing.T) {
	t.Parallel()

	everywhere(t, "after a rollback only WithoutTx writes, and after a commit also AfterCommit", func(t *testing.T, s *service) {
		for _, outcome := range []error{errFailed, nil} {
			var stale context.Context

			require.OK(t, unlessOnPurpose(s.handle(t, func(ctx context.Context) error {
				stale = context.WithoutCancel(ctx)
				inbox.AfterCommit(ctx, func(ctx context.Context) { _ = s.Write(ctx, "after commit") })

				return outcome
			})))

			if outcome != nil {
				require.ErrorIs(t, s.Write(stale, "late"), sql.ErrTxDone)
				require.ErrorNames(t, s.read(stale), "has ended", "AfterCommit")
				require.ErrorIs(t, s.transact(stale, func(*sql.Tx) error { return nil }), sql.ErrTxDone)
			}

			require.OK(t, s.Write(inbox.WithoutTx(stale), fmt.Sprint("detached ", outcome == nil)))
		}

		s.RequireOnce(t, "after commit", "detached false", "detached true")
	})

	everywhere(t, "an abandoned goroutine keeps exactly the writes that succeeded", func(t *testing.T, s *service) {
		written := make(chan int, 1)

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			go func() {
				n := 0
				for s.Write(ctx, "racing") == nil {
					n++
				}

				written <- n
			}()

			return s.read(ctx)
		}))

		want := require.Await(t, "the goroutine's error", written)
		require.Equal(t, "writes", s.Effects(t)["racing"], want)
	})

	on(t, testdb.Servers, "WithoutTx and another inbox's DB write outside the transaction", func(t *testing.T, s *service) {
		other := newService(t, s.DB, inbox.WithTable(s.Schema+".other"))
		s.SetMaxOpenConns(2)

		require.ErrorIs(t, s.handle(t, func(ctx context.Context) error {
			if _, ok := inbox.TxFromContext(inbox.WithoutTx(ctx)); ok {
				return errors.New("WithoutTx has a transaction")
			}

			return cmp.Or(s.Write(ctx, "undone"), s.Write(inbox.WithoutTx(ctx), "audit"), other.Write(ctx, "a"), other.Write(ctx, "b"), errFailed)
		}), errFailed)
		s.RequireOnce(t, "audit", "a", "b")
		other.requireWarnings(t, "another inbox", 1)
	})

	on(t, testdb.Servers, "nested inboxes each join their own transaction", func(t *testing.T, s *service) {
		inner := newService(t, s.DB, inbox.WithTable(s.Schema+".other"))
		s.SetMaxOpenConns(2)

		require.ErrorIs(t, s.handle(t, func(ctx context.Context) error {
			err := fixture.Handle(inner.Inbox, newMessage(ctx), func(ctx context.Context) error {
				return errors.Join(s.Write(ctx, "outer"), inner.Write(ctx, "inner"))
			})

			return cmp.Or(err, errFailed)
		}), errFailed)
		s.RequireOnce(t, "inner")
	})

	on(t, testdb.All, "a handler joins although its message came with WithoutTx", func(t *testing.T, s *service) {
		_, err := s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			return nil, cmp.Or(s.Write(msg.Context(), "undone"), errFailed)
		})(newMessage(inbox.WithoutTx(t.Context())))
		require.ErrorIs(t, err, errFailed)
		s.RequireOnce(t)
	})

	on(t, testdb.Servers, "Once works between rows, also with a write inside it", func(t *testing.T, s *service) {
		s.SetMaxOpenConns(2)
		require.OK(t, s.handle(t, func(ctx context.Context) error {
			return s.eachRow(ctx, abc, func(step string) error {
				_, err := inbox.Once(ctx, step, func(ctx context.Context) ([]byte, error) { return nil, s.Write(ctx, step) })

				return err
			})
		}))
		s.RequireOnce(t, "a", "b", "c")
		s.requireWarnings(t, "inside inbox.Once", 0)
	})

	everywhere(t, "a function of Batch joins", func(t *testing.T, s *service) {
		batch := inbox.Batch(func(ctx context.Context, _ *sql.Tx, msgs []*message.Message) error {
			return s.eachRow(ctx, abc, func(value string) error { return s.Write(msgs[0].Context(), value) })
		})
		s.requireAtomic(t, func(ctx context.Context) error { return batch(newMessage(ctx)) }, "a", "b", "c")
	})

	everywhere(t, "a stored handler uses the pool before InTx, joins inside it, and fails after it", func(t *testing.T, s *service) {
		broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
		messages, _ := fixture.Subscribe(t, s.Inbox, broker)
		require.OK(t, broker.Publish("orders", newMessage(t.Context())))

		msg := require.Await(t, "the stored message", messages)
		defer msg.Ack()

		ctx := msg.Context()
		require.OK(t, errors.Join(s.read(ctx), s.Write(inbox.WithoutTx(ctx), "on purpose")))
		s.requireWarnings(t, "inside inbox.InTx", 0)
		require.OK(t, errors.Join(s.Write(ctx, "early"), s.Write(ctx, "early again")))
		s.requireWarnings(t, "inside inbox.InTx", 1)

		require.ErrorIs(t, inbox.InTx(ctx, func(*sql.Tx) error { return cmp.Or(s.Write(ctx, "undone"), errFailed) }), errFailed)
		require.OK(t, inbox.InTx(ctx, func(*sql.Tx) error { return s.Write(ctx, "joined") }))
		require.ErrorIs(t, s.Write(ctx, "late"), sql.ErrTxDone)
		s.RequireOnce(t, "on purpose", "early", "early again", "joined")
	})
}

func TestOutsideHandlers(t *testing.T) {
	t.Parallel()

	on(t, testdb.All, "statements and transactions use the pool and release it", func(t *testing.T, s *service) {
		ctx := t.Context()

		require.OK(t, running.Concurrently(4, func(i int) error {
			return errors.Join(s.joined.Ping(), s.read(ctx), s.transact(ctx, func(tx *sql.Tx) error {
				return cmp.Or(s.WriteEffect(ctx, tx, strconv.Itoa(i)), []error{nil, errFailed}[i%2])
			}))
		}))
		require.Equal(t, "connections in use", s.Stats().InUse, 0)

		short, cancel := context.WithCancel(ctx)
		defer cancel()

		abandoned, err := s.joined.BeginTx(short, nil)
		require.OK(t, err)
		require.OK(t, s.WriteEffect(ctx, abandoned, "abandoned"))
		cancel()
		s.RequireOnce(t, "0", "2")
	})

	on(t, testdb.All, "a Conn keeps its session", func(t *testing.T, s *service) {
		s.SetMaxIdleConns(-1) // a connection that is released loses its session

		conn, err := s.joined.Conn(t.Context())
		require.OK(t, err)

		defer conn.Close()

		create, err := conn.PrepareContext(t.Context(), "CREATE TEMPORARY TABLE scratch (n integer)")
		require.OK(t, err)

		defer create.Close()

		require.OK(t, errorOf(create.Exec()))
		require.OK(t, errorOf(conn.ExecContext(t.Context(), "INSERT INTO scratch VALUES (1)")))
	})

	on(t, testdb.ExceptPgdriver(testdb.PQ), "broken idle connections are passed over", func(t *testing.T, s *service) {
		pool := testdb.Reopen(t, s.Engine, s.DSN+"&application_name="+s.Schema, s.Schema)
		victim := newService(t, pool)
		pool.SetMaxOpenConns(6)
		pool.SetMaxIdleConns(6)

		var begun sync.WaitGroup

		begun.Add(6)
		require.OK(t, running.Concurrently(6, func(int) error {
			return victim.transact(t.Context(), func(*sql.Tx) error {
				begun.Done()
				begun.Wait()

				return nil
			})
		}))
		require.Eventually(t, "the connections are gone", func() bool {
			return s.Int(t, "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE application_name = $1", s.Schema) == 0
		})

		// A reset that arrives after the statement was sent is an error on the pool too.
		if err := victim.read(t.Context()); !errors.Is(err, syscall.ECONNRESET) {
			require.OK(t, err)
		}
	})

	on(t, []testdb.Engine{testdb.SQLite}, "New refuses the DB, and Close leaves the inbox working", func(t *testing.T, s *service) {
		require.Equal(t, "the same value", s.Inbox.DB() == s.joined, true)

		_, err := inbox.New(s.joined, inbox.SQLite)
		require.ErrorNames(t, err, "ib.DB", "pool")

		require.OK(t, s.joined.Close())
		require.ErrorNames(t, s.read(t.Context()), "closed")
		require.OK(t, s.handle(t, func(context.Context) error { return nil }))
	})
}
