package stored_test

import (
	"database/sql"
	"maps"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// invoicingRouter is a router with a handler for stored messages, which publishes invoices.
type invoicingRouter struct {
	*broker

	invoices running.Recorder
	runs     atomic.Int32 // of the handler
}

// serve runs a service until the test ends. Its publisher fails this many times with errBroken.
func serve(t testing.TB, ib *inbox.Inbox, h func(run int, msg *message.Message) ([]*message.Message, error), failures int, opts ...inbox.SubscriberOption) *invoicingRouter {
	t.Helper()

	return serveBehind(t, ib, ib, h, failures, opts...)
}

// serveBehind is serve with different inboxes for the subscriber and the middleware.
func serveBehind(
	t testing.TB, subscribed, ib *inbox.Inbox, h func(run int, msg *message.Message) ([]*message.Message, error), failures int, opts ...inbox.SubscriberOption,
) *invoicingRouter {
	t.Helper()

	s := &invoicingRouter{broker: newBroker()}
	s.invoices.FailNext(failures, errBroken)

	sub, err := subscribed.Subscriber(billing, s.broker, append([]inbox.SubscriberOption{inbox.WithConcurrency(16)}, opts...)...)
	require.OK(t, err)

	router := running.NewRouter(t)
	router.AddMiddleware(ib.Middleware)

	router.AddHandler("bills", orders, sub, "invoices", &s.invoices, func(msg *message.Message) ([]*message.Message, error) {
		return h(int(s.runs.Add(1)), msg)
	})
	running.Run(t, router)

	return s
}

func (s *invoicingRouter) requireRuns(t testing.TB, want int) {
	t.Helper()
	require.Equal(t, "runs of the handler", int(s.runs.Load()), want)
}

// invoicing returns a handler that writes an effect, and returns two messages with new UUIDs.
func invoicing(db *testdb.DB) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		tx, ok := inbox.TxFromContext(msg.Context())
		if !ok {
			return nil, errBroken
		}

		one, two := message.NewMessage(watermill.NewUUID(), []byte("1")), message.NewMessage(watermill.NewUUID(), []byte("2"))
		one.Metadata.Set("odd\x00", "\xff")

		return message.Messages{one, two}, insertEffect(db, tx, msg.UUID)
	}
}

func TestMiddleware(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "completes a stored message with the handler's writes", pollingOften(func(t *testing.T, db *testdb.DB) {
		s := serve(t, db.New(t), func(_ int, msg *message.Message) ([]*message.Message, error) {
			return nil, write(db, msg, nil)
		}, 0)

		s.store(t, "e1", "e1")
		awaitFinished(t, db, "e1")
		s.requireRuns(t, 1)
		db.RequireOnce(t, "e1")
	}))

	testdb.ForEachDialect(t, "completes a message that its handler acks itself, and retries it if the handler then fails", pollingOften(func(t *testing.T, db *testdb.DB) {
		var hasFailed atomic.Bool

		s := serve(t, db.New(t), func(_ int, msg *message.Message) ([]*message.Message, error) {
			if err := write(db, msg, nil); err != nil {
				return nil, err
			}

			msg.Ack()

			if msg.UUID == "failed" && !hasFailed.Swap(true) {
				return nil, errBroken
			}

			return nil, nil
		}, 0)

		s.store(t, "acked", "failed")
		awaitFinished(t, db, "acked", "failed")
		s.requireRuns(t, 3)
		db.RequireOnce(t, "acked", "failed")
	}))

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "lets other messages pass while a handler continues after its own ack", func(
		t *testing.T, db *testdb.DB,
	) {
		s := serve(t, db.New(t), func(_ int, msg *message.Message) ([]*message.Message, error) {
			if msg.UUID == "acked" {
				msg.Ack()
				awaitFinished(t, db, "other")
			}

			return nil, write(db, msg, nil)
		}, 0)

		s.store(t, "acked", "other")
		awaitOnce(t, db, "acked", "other")
	})

	testdb.ForEachDialect(t, "rolls the handler's writes back after an error or a panic, and the message is tried again", pollingOften(func(t *testing.T, db *testdb.DB) {
		s := serve(t, db.New(t), func(run int, msg *message.Message) ([]*message.Message, error) {
			if err := write(db, msg, nil); err != nil {
				return nil, err
			}

			switch run {
			case 1:
				return nil, errBroken
			case 2:
				panic("oops")
			default:
				return nil, nil
			}
		}, 0, retryAtOnce)

		s.store(t, "e1")
		awaitFinished(t, db, "e1")
		s.requireRuns(t, 3)
		db.RequireOnce(t, "e1")
	}))

	// The subscriber does not know that the event is processed.
	testdb.ForEachDialect(t, "publishes outputs again after the last attempt, even if the subscriber has a connection pool of its own", pollingOften(func(t *testing.T, db *testdb.DB) {
		// This claim reads the record, so MySQL's default level would repeat the handler for a new snapshot.
		named, level := fixture.Consumer(billing), inbox.WithTxOptions(&sql.TxOptions{Isolation: sql.LevelReadCommitted})
		s := serveBehind(t, another(t, db).New(t), db.New(t, named, level), func(_ int, msg *message.Message) ([]*message.Message, error) {
			return invoicing(db)(msg)
		}, 1, retryAtOnce, inbox.WithMaxAttempts(1))

		s.store(t, "e1")
		require.Eventually(t, "both outputs are published", func() bool { return len(s.invoices.Messages()) == 2 })
		awaitFinished(t, db, "e1")
		s.requireRuns(t, 1)
		db.RequireOnce(t, "e1")
	}))

	// MassTransit 3791, 4990
	testdb.ForEachDialect(t, "publishes outputs again if that has failed, without running the handler again", pollingOften(func(t *testing.T, db *testdb.DB) {
		s := serve(t, db.New(t), func(_ int, msg *message.Message) ([]*message.Message, error) {
			return invoicing(db)(msg)
		}, 3, retryAtOnce, inbox.WithMaxAttempts(2)) // failed publishes do not count

		s.store(t, "e1")
		awaitFinished(t, db, "e1")
		s.requireRuns(t, 1)
		db.RequireOnce(t, "e1")
		require.Eventually(t, "both outputs are published", func() bool { return len(s.invoices.Messages()) == 2 })

		for _, msg := range s.invoices.Messages() {
			if string(msg.Payload) == "1" {
				require.Equal(t, "metadata", maps.Clone(msg.Metadata), message.Metadata{"odd\x00": "\xff"})
			}
		}

		require.Equal(t, "stored outputs", db.Count(t, "inbox_outputs"), 0)
	}))

	testdb.ForEachDialect(t, "publishes the outputs in another process if the first one dies between commit and publishing", pollingOften(func(t *testing.T, db *testdb.DB) {
		ib := db.New(t)
		p := start(t, ib)
		p.store(t, "e1")

		outputs, err := ib.Middleware(invoicing(db))(p.next(t))
		require.OK(t, err)
		require.Equal(t, "outputs", len(outputs), 2)
		p.crash(t, db, "e1")

		s := serve(t, another(t, db).New(t), func(int, *message.Message) ([]*message.Message, error) { return nil, errBroken }, 1, retryAtOnce)
		awaitFinished(t, db, "e1")
		s.requireRuns(t, 0)
		db.RequireOnce(t, "e1")
		require.Eventually(t, "both outputs are published", func() bool { return len(s.invoices.Messages()) == 2 })

		published, want := make(map[string]bool), make(map[string]bool)
		for i, id := range s.invoices.UUIDs() {
			published[id], want[outputs[i].UUID] = true, true
		}

		require.Equal(t, "published", published, want)
	}))

	testdb.ForEachDialect(t, "publishes in the transaction if WithOutbox is set", pollingOften(func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, inbox.WithOutbox(func(tx *sql.Tx) (message.Publisher, error) { return outbox(db, tx), nil }))

		s := serve(t, ib, func(run int, msg *message.Message) ([]*message.Message, error) {
			if run == 1 { // its effect is rolled back
				_, err := invoicing(db)(msg)
				require.OK(t, err)

				return nil, errBroken
			}

			return message.Messages{message.NewMessage("o1", nil)}, nil
		}, 0, retryAtOnce)

		s.store(t, "e1")
		awaitFinished(t, db, "e1")
		db.RequireOnce(t, "o1 to invoices")
		require.Equal(t, "published by the router", len(s.invoices.Messages()), 0)
	}))

	testdb.ForEachDialect(t, "completes the message without effect after ErrSkip", pollingOften(func(t *testing.T, db *testdb.DB) {
		s := serve(t, db.New(t), func(_ int, msg *message.Message) ([]*message.Message, error) {
			if err := write(db, msg, nil); err != nil {
				return nil, err
			}

			return message.Messages{delivery("o1")}, inbox.ErrSkip
		}, 0)

		s.store(t, "e1")
		awaitFinished(t, db, "e1")
		s.store(t, "e1")
		s.requireRuns(t, 1)
		db.RequireOnce(t)
		require.Equal(t, "published", len(s.invoices.Messages()), 0)
	}))

	testdb.ForEachDialect(t, "keeps the other parts of a message if RecordErrors skips one part", pollingOften(func(t *testing.T, db *testdb.DB) {
		handlePart := inbox.RecordErrors(func(part *message.Message) ([]*message.Message, error) {
			if part.UUID == "second" {
				return nil, inbox.ErrSkip
			}

			tx, _ := inbox.TxFromContext(part.Context())

			return nil, insertEffect(db, tx, part.UUID)
		})

		s := serve(t, db.New(t), func(_ int, msg *message.Message) ([]*message.Message, error) {
			for _, name := range []string{"first", "second", "third"} {
				if _, err := handlePart(message.NewMessageWithContext(msg.Context(), name, nil)); err != nil {
					return nil, err
				}
			}

			return nil, nil
		}, 0)

		s.store(t, "e1")
		awaitFinished(t, db, "e1")
		db.RequireOnce(t, "first", "third")
	}))

	testdb.ForEachDialect(t, "retries a message that fails after RecordErrors has skipped a copy of it", pollingOften(func(t *testing.T, db *testdb.DB) {
		skip := inbox.RecordErrors(func(*message.Message) ([]*message.Message, error) { return nil, inbox.ErrSkip })

		s := serve(t, db.New(t), func(run int, msg *message.Message) ([]*message.Message, error) {
			if _, err := skip(msg.CopyWithContext()); err != nil {
				return nil, err
			}

			if run == 1 {
				return nil, errBroken
			}

			return nil, write(db, msg, nil)
		}, 0)

		s.store(t, "e1")
		awaitOnce(t, db, "e1")
	}))

	// watermill 568, 669
	testdb.ForEachDialect(t, "lets the handler finish and commit when the router closes", pollingOften(func(t *testing.T, db *testdb.DB) {
		sub, b := newSubscriber(t, db.New(t), billing)
		router := running.NewRouter(t)

		entered, leave := make(chan struct{}), make(chan struct{})

		router.AddConsumerHandler("bills", orders, sub, func(msg *message.Message) error {
			close(entered)
			<-leave

			return write(db, msg, nil)
		})

		running.Run(t, router)

		b.store(t, "e1")
		require.Await(t, "the handler to run", entered)

		closed := running.Go(router.Close)
		b.awaitUnsubscribed(t)
		close(leave)
		require.OK(t, require.Await(t, "the router to close", closed))
		awaitOnce(t, db, "e1")
	}))
}

// outbox returns a publisher that writes to a table, in a transaction.
func outbox(db *testdb.DB, tx *sql.Tx) running.PublisherFunc {
	return func(topic string, messages ...*message.Message) error {
		for _, msg := range messages {
			if err := insertEffect(db, tx, msg.UUID+" to "+topic); err != nil {
				return err
			}
		}

		return nil
	}
}
