package stored_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// A stored message on its way to the inbox's middleware passes code that knows nothing of the inbox.
func TestAStoredMessageIsHandledBeforeItIsFinished(t *testing.T) {
	t.Parallel()

	handle := func(t *testing.T, db *testdb.DB, sub message.Subscriber, b *broker, middlewares ...message.HandlerMiddleware) {
		t.Helper()

		router := running.NewRouter(t)
		router.AddMiddleware(middlewares...)
		router.AddConsumerHandler(billing, orders, sub, func(msg *message.Message) error { return write(db, msg, nil) })
		running.Run(t, router)

		msg := delivery("e1")
		msg.Metadata.Set("event_id", "e1")
		b.deliver(t, orders, msg)
		awaitFinished(t, db, "e1")
		require.Equal(t, "effects", db.Count(t, "effects"), 1)
	}

	testdb.ForEachDialect(t, "when a middleware makes a new message of it", pollingOften(func(t *testing.T, db *testdb.DB) {
		ib := db.New(t)
		sub, b := newSubscriber(t, ib, billing)

		handle(t, db, sub, b, func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				decrypted := message.NewMessage(watermill.NewUUID(), msg.Payload)
				decrypted.Metadata = msg.Metadata
				decrypted.SetContext(msg.Context())

				return h(decrypted)
			}
		}, ib.Middleware)
	}))

	testdb.ForEachDialect(t, "with all of its parts, when a middleware makes several events of it", pollingOften(func(t *testing.T, db *testdb.DB) {
		ib := db.New(t)
		sub, b := newSubscriber(t, ib, billing, retryAtOnce)

		var runs atomic.Int32

		router := running.NewRouter(t)
		router.AddMiddleware(func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) (outputs []*message.Message, err error) {
				for i := 0; i < 3 && err == nil; i++ {
					part := msg.CopyWithContext()
					part.Metadata.Set("event_id", fmt.Sprintf("%s-%d", msg.UUID, i))
					outputs, err = h(part)
				}

				return outputs, err
			}
		}, ib.Middleware)
		router.AddConsumerHandler(billing, orders, sub, func(msg *message.Message) error {
			if runs.Add(1) == 2 {
				return errBroken
			}

			tx, _ := inbox.TxFromContext(msg.Context())

			return insertEffect(db, tx, msg.Metadata.Get("event_id"))
		})
		running.Run(t, router)

		b.store(t, "e1")
		awaitFinished(t, db, "e1")
		db.RequireOnce(t, "e1-0", "e1-1", "e1-2")
		require.Equal(t, "runs", int(runs.Load()), 4)
	}))

	testdb.ForEachDialect(t, "when the middleware is of an inbox with a connection pool of its own", pollingOften(func(t *testing.T, db *testdb.DB) {
		sub, b := newSubscriber(t, db.New(t), billing)
		handle(t, db, sub, b, another(t, db).New(t).Middleware)
	}))

	for name, opts := range map[string][]inbox.Option{
		"":                                   nil,
		", and an option names the consumer": {fixture.Consumer(billing)},
	} {
		testdb.ForEachDialect(t, "when the router knows its topic and its consumer by other names"+name, pollingOften(func(t *testing.T, db *testdb.DB) {
			ib := db.New(t, opts...)
			sub, b := newSubscriber(t, ib, billing)

			router := running.NewRouter(t)
			router.AddMiddleware(ib.Middleware)
			router.AddConsumerHandler("bills", "staging."+orders, prefixed{sub}, func(msg *message.Message) error { return write(db, msg, nil) })
			running.Run(t, router)

			msg := delivery("e1")
			msg.Metadata.Set("event_source", "shop")
			b.deliver(t, orders, msg)
			awaitOnce(t, db, "e1")
			requireRecorded(t, db, 1)
		}))
	}

	testdb.ForEachDialect(t, "when it is published on, in memory and with its context, and fails", pollingOften(func(t *testing.T, db *testdb.DB) {
		ib := db.New(t)
		sub, b := newSubscriber(t, ib, billing, retryAtOnce)

		memory := gochannel.NewGoChannel(gochannel.Config{PreserveContext: true}, watermill.NopLogger{})

		router := running.NewRouter(t)

		var runs atomic.Int32

		mailed := make(chan struct{}, 2)

		router.AddConsumerHandler(billing, orders, sub, func(msg *message.Message) error {
			if runs.Add(1) > 1 {
				return write(db, msg, nil)
			}

			require.OK(t, memory.Publish("mails", msg))
			require.Await(t, "the mail", mailed)

			return errBroken
		})
		router.AddConsumerHandler("mailer", "mails", memory, func(msg *message.Message) error {
			if ev, _ := inbox.EventFromContext(msg.Context()); ev.Consumer != "mailer" {
				t.Errorf("the mailer handles an event of %q", ev.Consumer)
			}

			inbox.AfterCommit(msg.Context(), func(context.Context) { mailed <- struct{}{} })

			return nil
		}).AddMiddleware(ib.Middleware)
		running.Run(t, router)

		b.store(t, "e1")
		require.Eventually(t, "the second attempt has its effect", func() bool {
			return db.Count(t, "effects") == 1
		})
		require.Equal(t, "runs", int(runs.Load()), 2)
	}))
}

// prefixed is a subscriber for a router that has an environment's name in front of each topic.
type prefixed struct{ message.Subscriber }

func (p prefixed) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	return p.Subscriber.Subscribe(ctx, strings.TrimPrefix(topic, "staging."))
}

// SQLite ends a transaction when it interrupts a write.
func TestAfterAnInterruptedInTxNothingIsWrittenOutsideOfTheTransaction(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, onlySQLite, "", func(t *testing.T, db *testdb.DB) {
		statement, interrupt := context.WithCancel(t.Context())
		defer interrupt()

		handler := db.New(t, fixture.Consumer(billing)).Middleware(
			func(msg *message.Message) ([]*message.Message, error) {
				tx, _ := inbox.TxFromContext(msg.Context())

				err := inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
					_, err := tx.ExecContext(statement, "INSERT INTO "+db.Table("effects")+` (event)
						WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT 'endless' FROM n`)

					return err
				})
				if err == nil {
					t.Error("the statement was not interrupted")
				}

				return nil, insertEffect(db, tx, "outside")
			})

		// A statement that is cancelled before it begins leaves the transaction open. A long write spills into the log.
		file := db.Lines(t, "SELECT file FROM pragma_database_list WHERE name = 'main'")[0]
		logSize := func() int64 {
			info, err := os.Stat(file + "-wal")
			require.OK(t, err)

			return info.Size()
		}
		before, done := logSize(), make(chan error, 1)

		go func() {
			_, err := handler(delivery("e1"))
			done <- err
		}()

		require.Eventually(t, "the statement writes", func() bool { return logSize() > before+1<<20 })
		interrupt()

		if require.Await(t, "the handler", done) == nil {
			t.Error("the event is handled")
		}

		db.RequireOnce(t)
	})
}
