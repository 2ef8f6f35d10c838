package habits_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func acking(h message.NoPublishHandlerFunc) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		msg.Ack()

		return h(msg)
	}
}

func TestTheAnswerAfterAHandlersOwnAck(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		handle func(s *service, msg *message.Message) error
		want   string
	}{
		"nil":     {(*service).charge, "acked, 1 effects"},
		"ErrSkip": {func(s *service, msg *message.Message) error { return cmp.Or(s.charge(msg), inbox.ErrSkip) }, "acked, 0 effects"},

		"an error":   {func(*service, *message.Message) error { return errInvalid }, "acked, 0 effects"},
		"a panic":    {func(*service, *message.Message) error { panic(errInvalid) }, "acked, 0 effects"},
		"a bad read": {func(s *service, msg *message.Message) error { return s.read(msg.Context(), "missing") }, "acked, 0 effects"},

		"an error after a write": {
			func(s *service, msg *message.Message) error { return cmp.Or(s.charge(msg), errInvalid) }, "nacked, 0 effects",
		},
		"an error after a message": {
			func(s *service, msg *message.Message) error { return cmp.Or(s.invoice(msg.Context()), errInvalid) }, "nacked, 0 effects",
		},
		"a refused write": {
			func(s *service, msg *message.Message) error { return s.Write(context.Background(), msg.UUID) }, "nacked, 0 effects",
		},
		"a transaction that cannot commit": {
			func(s *service, msg *message.Message) error {
				_, err := s.Inbox.DB().BeginTx(msg.Context(), nil) // is left open

				return err
			}, "nacked, 0 effects",
		},
	} {
		for wiring, filter := range map[string][]message.HandlerMiddleware{"": {inbox.FailuresOnly(nil)}, " without FailuresOnly": nil} {
			testdb.ForEachDialect(t, "and "+name+wiring, func(t *testing.T, db *testdb.DB) {
				s := newService(t, db)
				s.start(t, acking(func(msg *message.Message) error { return c.handle(s, msg) }), append(filter, s.Inbox.Middleware)...)

				answer := s.deliver(t, "e1")
				require.Equal(t, "the result", fmt.Sprint(answer, ", ", len(db.Effects(t)), " effects"), c.want)
				require.Equal(t, "messages", s.sent.Topics(), nil)
			})
		}
	}
}

func (s *service) read(ctx context.Context, table string) error {
	return s.Inbox.DB().QueryRowContext(ctx, "SELECT count(*) FROM "+s.Table(table)).Scan(new(int))
}

func TestAHandlersOwnAck(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "follows the commit and the publishing, and causes no warning", func(t *testing.T, db *testdb.DB) {
		s, hasAcked, proceed := newService(t, db), make(chan struct{}), make(chan struct{})
		s.start(t, acking(func(msg *message.Message) error {
			close(hasAcked)
			<-proceed

			return cmp.Or(s.charge(msg), s.invoice(msg.Context()))
		}))

		msg := message.NewMessage("e1", nil)
		s.orders <- msg

		require.Await(t, "the handler's ack", hasAcked)

		isEarly := running.IsAnswered(msg)

		close(proceed)
		require.Equal(t, "the broker has got an answer while the handler was running", isEarly, false)
		require.Await(t, "the ack", msg.Acked())
		db.RequireOnce(t, "e1")
		require.Equal(t, "messages", s.sent.Topics(), []string{"invoices"})
		s.Log.RequireWarnings(t)
	})

	testdb.ForEach(t, testdb.Postgres, "does not lose an event whose commit fails", func(t *testing.T, db *testdb.DB) {
		db.Exec(t, "ALTER TABLE "+db.Table("effects")+" ADD UNIQUE (event) DEFERRABLE INITIALLY DEFERRED")
		require.OK(t, db.WriteEffect(t.Context(), db, "e1"))

		s := newService(t, db)
		s.start(t, acking(s.charge))
		require.Equal(t, "the first answer", s.deliver(t, "e1"), "nacked")

		db.Exec(t, "DELETE FROM "+db.Table("effects"))
		require.Equal(t, "the second answer", s.deliver(t, "e1"), "acked")
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.Servers, "does not drop an event that the inbox has failed", func(t *testing.T, db *testdb.DB) {
		for name, handle := range map[string]func(s *service, ctx context.Context) error{
			"WithTxTimeout": func(_ *service, ctx context.Context) error {
				<-ctx.Done()

				return ctx.Err()
			},
			"an isolation level": func(s *service, ctx context.Context) error {
				_, err := s.Inbox.DB().BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelSerializable})

				return err
			},
		} {
			s := newService(t, db, inbox.WithTxTimeout(time.Second), inbox.WithTxOptions(&sql.TxOptions{Isolation: sql.LevelReadCommitted}))
			s.start(t, acking(func(msg *message.Message) error { return handle(s, msg.Context()) }))
			require.Equal(t, "the answer after "+name, s.deliver(t, "e1"), "nacked")
		}
	})

	testdb.ForEachDialect(t, "does not drop an interrupted event", func(t *testing.T, db *testdb.DB) {
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()

		s := newService(t, db)
		s.start(t, acking(func(*message.Message) error {
			interrupt()

			return context.Canceled
		}))
		require.Equal(t, "the answer", require.Await(t, "the answer", s.send(ctx, "e1")), "nacked")
	})

	testdb.ForEachDialect(t, "answers a loop that leaves the answer to its handler", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, fixture.Consumer("billing"))

		for _, result := range []error{errInvalid, nil} {
			msg := message.NewMessage("e1", nil)
			_, _ = s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				defer msg.Ack()

				return nil, cmp.Or(s.charge(msg), result)
			})(msg)

			require.Await(t, "the answer", map[bool]<-chan struct{}{true: msg.Acked(), false: msg.Nacked()}[result == nil])
		}

		db.RequireOnce(t, "e1")
	})

	testdb.ForEachDialect(t, "lets a goroutine wait for the answer", func(t *testing.T, db *testdb.DB) {
		s, answered := newService(t, db), make(chan (<-chan struct{}), 1)
		s.start(t, func(msg *message.Message) error {
			answered <- msg.Acked()

			return s.charge(msg)
		})
		s.deliver(t, "e1")
		require.Await(t, "the stand-in's ack", <-answered)
	})

	testdb.ForEachDialect(t, "waits for InTx under Subscriber", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.startStored(t, acking(func(msg *message.Message) error {
			if s.calls.Load() == 1 {
				return errInvalid
			}

			return inbox.InTx(msg.Context(), func(*sql.Tx) error { return s.charge(msg) })
		}))
		s.deliver(t, "e1")
		db.AwaitOnce(t, "e1")
		s.Log.RequireWarnings(t)
	})
}

func TestADropOnPurpose(t *testing.T) {
	t.Parallel()

	failTwice := func(s *service) message.NoPublishHandlerFunc {
		return acking(func(msg *message.Message) error {
			if s.calls.Load() <= 2 {
				return errInvalid
			}

			return s.charge(msg)
		})
	}
	alwaysFail := acking(func(*message.Message) error { return errInvalid })

	testdb.ForEachDialect(t, "follows Retry", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.start(t, failTwice(s), inbox.FailuresOnly(nil), retry, s.Inbox.Middleware)
		require.Equal(t, "the answer", s.deliver(t, "e1"), "acked")
		db.RequireOnce(t, "e1")
	})

	testdb.ForEachDialect(t, "follows the poison queue, which must not fail", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.start(t, alwaysFail, inbox.FailuresOnly(s.poisonQueue(t)), retry, s.Inbox.Middleware)

		s.sent.FailWith(fixture.ErrBrokerDown)
		require.Equal(t, "the answer without a poison copy", s.deliver(t, "e1"), "nacked")

		s.sent.FailWith(nil)
		require.Equal(t, "the answer", s.deliver(t, "e1"), "acked")
		require.Equal(t, "messages", s.sent.Topics(), []string{"poison"})
		require.Equal(t, "calls", s.calls.Load(), 6)
	})

	testdb.ForEachDialect(t, "happens if the poison queue's filter declines", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		queue, err := middleware.PoisonQueueWithFilter(s.sent, "poison", func(err error) bool { return !errors.Is(err, errInvalid) })
		require.OK(t, err)

		s.start(t, alwaysFail, inbox.FailuresOnly(queue), s.Inbox.Middleware)
		require.Equal(t, "the answer", s.deliver(t, "e1"), "acked")
		require.Equal(t, "messages", s.sent.Topics(), nil)
	})
}

// A subscriber sends its next message after the ack, so each handler reads the previous handler's write.
func TestAnAckAsTheLastLineLosesNoUpdate(t *testing.T) {
	t.Parallel()

	const events = 100

	for _, hasInbox := range []bool{false, true} {
		testdb.ForEach(t, testdb.Servers, fmt.Sprint("with the inbox: ", hasInbox), func(t *testing.T, db *testdb.DB) {
			counter := db.Table("counter")
			db.Exec(t, "CREATE TABLE "+counter+" (n integer)")
			db.Exec(t, "INSERT INTO "+counter+" VALUES (0)")

			s, repository, middlewares := newService(t, db), db.DB, []message.HandlerMiddleware{middleware.Recoverer}
			if hasInbox {
				repository, middlewares = s.Inbox.DB(), nil
			}

			stop := s.start(t, func(msg *message.Message) error {
				defer msg.Ack()

				var n int
				if err := repository.QueryRowContext(msg.Context(), "SELECT n FROM "+counter).Scan(&n); err != nil {
					return err
				}

				_, err := repository.ExecContext(msg.Context(), db.Bind("UPDATE "+counter+" SET n = $1"), n+1)

				return err
			}, middlewares...)

			for _, id := range running.Numbered("e%d", events) {
				require.Equal(t, "the answer", s.deliver(t, id), "acked")
			}

			stop()
			require.Equal(t, "the counter", db.Int(t, "SELECT n FROM "+counter), events)
		})
	}
}
