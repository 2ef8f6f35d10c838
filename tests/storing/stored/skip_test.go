package stored_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/sony/gobreaker"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// unwanted is the payload for which the handler of TestErrSkipBehindAnInnerRecordErrors returns ErrSkip.
const unwanted = "unwanted"

// The chain is Inbox.Middleware, the case's middleware, RecordErrors, and a handler that writes its message's payload.
// Each case stores an unwanted event, and then a wanted event, which must be committed.
func TestErrSkipBehindAnInnerRecordErrors(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		between func(t *testing.T) message.HandlerMiddleware
		calls   int      // of the handler for the first event
		effects []string // of the first event
	}{
		"rolls back": {
			between: always(func(h message.HandlerFunc) message.HandlerFunc { return h }),
			calls:   1,
		},
		"rolls back behind a second RecordErrors": {between: always(inbox.RecordErrors), calls: 1},
		"rolls back behind a Timeout":             {between: always(middleware.Timeout(time.Hour)), calls: 1},
		"is not repeated by Retry":                {between: always(middleware.Retry{MaxRetries: 2}.Middleware), calls: 1},
		"is not poisoned":                         {between: unusedPoisonQueue, calls: 1},
		"opens no breaker":                        {between: sensitiveBreaker, calls: 1},
		"keeps the other parts, which are new messages": {
			between: always(splitInto(newPart, "first", unwanted, "third")),
			calls:   3,
			effects: []string{"first", unwanted, "third"},
		},
		"keeps the other parts, which reuse the message": {
			between: always(splitInto(reusedMessage, "first", unwanted, "third")),
			calls:   3,
			effects: []string{"first", unwanted, "third"},
		},
		"keeps a later part": {
			between: always(splitInto(reusedMessage, unwanted, "second")),
			calls:   2,
			effects: []string{unwanted, "second"},
		},
		"keeps an earlier part, between two RecordErrors": {
			between: always(func(h message.HandlerFunc) message.HandlerFunc {
				return inbox.RecordErrors(splitInto(reusedMessage, "first", unwanted)(h))
			}),
			calls:   2,
			effects: []string{"first", unwanted},
		},
		"rolls back if all parts that reuse the message are skipped": {
			between: always(splitInto(reusedMessage, unwanted, unwanted)),
			calls:   2,
		},
		"commits behind a middleware that replaces the message": {
			between: always(splitInto(newPart, unwanted)),
			calls:   1,
			effects: []string{unwanted},
		},
		"does not hide a later failure": {
			between: failsOnceAfterTheHandler,
			calls:   2,
		},
	} {
		testdb.ForEachDialect(t, name, pollingOften(func(t *testing.T, db *testdb.DB) {
			var calls atomic.Int32

			handler := c.between(t)(inbox.RecordErrors(func(msg *message.Message) ([]*message.Message, error) {
				tx, _ := inbox.TxFromContext(msg.Context())

				err := insertEffect(db, tx, string(msg.Payload))
				if err == nil && string(msg.Payload) == unwanted {
					err = inbox.ErrSkip
				}

				calls.Add(1)

				return nil, err
			}))

			s := serve(t, db.New(t), func(_ int, msg *message.Message) ([]*message.Message, error) {
				msg.Payload = []byte(msg.UUID)

				return handler(msg)
			}, 0, retryAtOnce)

			s.store(t, unwanted)
			awaitFinished(t, db, unwanted)
			require.Equal(t, "calls of the handler", int(calls.Load()), c.calls)

			s.store(t, "wanted")
			awaitFinished(t, db, "wanted")
			db.RequireOnce(t, append([]string{"wanted"}, c.effects...)...)
		}))
	}
}

// A handler may wrap only one of its steps in RecordErrors.
func TestASkippedStepKeepsTheHandlersOtherWork(t *testing.T) {
	t.Parallel()

	skip := inbox.RecordErrors(func(*message.Message) ([]*message.Message, error) { return nil, inbox.ErrSkip })

	for name, work := range map[string]func(*testdb.DB, *inbox.Inbox, *message.Message) error{
		"a write in InTx": func(db *testdb.DB, _ *inbox.Inbox, msg *message.Message) error { return write(db, msg, nil) },
		"a write on Inbox.DB": func(db *testdb.DB, ib *inbox.Inbox, msg *message.Message) error {
			return db.WriteEffect(msg.Context(), ib.DB(), msg.UUID)
		},
	} {
		testdb.ForEachDialect(t, name, pollingOften(func(t *testing.T, db *testdb.DB) {
			ib := db.New(t)
			t.Cleanup(func() { require.OK(t, ib.DB().Close()) })

			// The outer RecordErrors stands for a middleware of the router.
			handler := inbox.RecordErrors(func(msg *message.Message) ([]*message.Message, error) {
				if msg.UUID == "work first" {
					if err := work(db, ib, msg); err != nil {
						return nil, err
					}

					return skip(msg)
				}

				if _, err := skip(msg); err != nil {
					return nil, err
				}

				return nil, work(db, ib, msg)
			})

			s := serve(t, ib, func(_ int, msg *message.Message) ([]*message.Message, error) { return handler(msg) }, 0)

			s.store(t, "work first", "skip first")
			awaitOnce(t, db, "work first", "skip first")
		}))
	}

	testdb.ForEachDialect(t, "a returned and a published message", pollingOften(func(t *testing.T, db *testdb.DB) {
		ib, receipts := db.New(t), new(running.Recorder)
		publisher, err := ib.Publisher("receipts", receipts)
		require.OK(t, err)

		s := serve(t, ib, func(_ int, msg *message.Message) ([]*message.Message, error) {
			if _, err := skip(msg); err != nil {
				return nil, err
			}

			output := message.NewMessageWithContext(msg.Context(), "output of "+msg.UUID, nil)
			if msg.UUID == "returns" {
				return message.Messages{output}, nil
			}

			return nil, publisher.Publish("receipts", output)
		}, 0)

		s.store(t, "returns", "publishes")
		require.Eventually(t, "both messages have gone out", func() bool { return len(s.invoices.Messages()) == 1 && len(receipts.On("receipts")) == 1 })
	}))
}

func always(m message.HandlerMiddleware) func(*testing.T) message.HandlerMiddleware {
	return func(*testing.T) message.HandlerMiddleware { return m }
}

// splitInto returns a middleware that splits the unwanted event into parts with these payloads.
func splitInto(part func(whole *message.Message, payload string) *message.Message, payloads ...string) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			if msg.UUID != unwanted {
				return h(msg)
			}

			for _, payload := range payloads {
				if _, err := h(part(msg, payload)); err != nil {
					return nil, err
				}
			}

			return nil, nil
		}
	}
}

func newPart(whole *message.Message, payload string) *message.Message {
	return message.NewMessageWithContext(whole.Context(), payload, []byte(payload))
}

func reusedMessage(whole *message.Message, payload string) *message.Message {
	whole.Payload = []byte(payload)

	return whole
}

// unusedPoisonQueue returns a PoisonQueue that fails the test if it takes a message.
func unusedPoisonQueue(t *testing.T) message.HandlerMiddleware {
	t.Helper()

	publisher := new(running.Recorder)
	t.Cleanup(func() { require.Equal(t, "poisoned messages", publisher.Calls(), 0) })

	poisonQueue, err := middleware.PoisonQueue(publisher, "poison")
	require.OK(t, err)

	return poisonQueue
}

// sensitiveBreaker returns a CircuitBreaker that fails the test if it counts a failure.
func sensitiveBreaker(t *testing.T) message.HandlerMiddleware {
	t.Helper()

	return middleware.NewCircuitBreaker(gobreaker.Settings{ReadyToTrip: func(gobreaker.Counts) bool {
		t.Error("the breaker has counted a failure")

		return false
	}}).Middleware
}

func failsOnceAfterTheHandler(*testing.T) message.HandlerMiddleware {
	var hasFailed atomic.Bool

	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			outputs, err := h(msg)
			if err == nil && !hasFailed.Swap(true) {
				return nil, errBroken
			}

			return outputs, err
		}
	}
}
