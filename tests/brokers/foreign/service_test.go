package foreign_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// handled is what the handler received.
type handled struct {
	event inbox.Event
	msg   *message.Message
}

// recordingConsumer has an inbox, and a handler that writes a row for each message.
type recordingConsumer struct {
	db    *testdb.DB
	inbox *inbox.Inbox
	log   watermill.LoggerAdapter
	// seen receives every message that was handled, in order.
	seen chan handled
	// effect returns the name of the row that the handler writes. The default is the payload.
	effect func(msg *message.Message) string
	// fail may return an error for the handler. Optional.
	fail func(msg *message.Message) error

	processed, duplicates atomic.Int64
}

func newRecordingConsumer(t *testing.T, eventID func(*message.Message) string) *recordingConsumer {
	t.Helper()

	s := &recordingConsumer{db: testdb.OpenWithEffects(t, testdb.PQ), log: running.Log(t), seen: make(chan handled, 100)}
	s.effect = func(msg *message.Message) string { return string(msg.Payload) }
	s.db.SetMaxOpenConns(4)

	opts := []inbox.Option{inbox.WithLogger(s.log), inbox.WithHooks(inbox.Hooks{
		Processed: func(context.Context, inbox.Event) { s.processed.Add(1) },
		Duplicate: func(context.Context, inbox.Event) { s.duplicates.Add(1) },
	})}
	if eventID != nil {
		opts = append(opts, inbox.WithEventID(eventID))
	}

	s.inbox = s.db.New(t, opts...)

	return s
}

// start runs the service on a topic until stop is called or the test ends. The middlewares are outside of the inbox.
func (s *recordingConsumer) start(t *testing.T, on *topic, group string, around ...message.HandlerMiddleware) (stop func()) {
	t.Helper()

	sub, err := on.subscriber(group, s.log)
	require.OK(t, err)

	router := message.NewDefaultRouter(s.log)

	router.AddMiddleware(around...)
	router.AddMiddleware(s.inbox.Middleware)
	router.AddConsumerHandler("billing", on.name, sub, s.handle)

	return runAndClose(t, router, sub)
}

// runAndClose runs a router until stop is called or the test ends, and then closes its subscriber.
func runAndClose(t *testing.T, router *message.Router, sub message.Subscriber) (stop func()) {
	t.Helper()

	stopRouter := running.Run(t, router)
	stop = sync.OnceFunc(func() {
		stopRouter()
		mustClose(t, sub)
	})
	t.Cleanup(stop)

	return stop
}

func (s *recordingConsumer) handle(msg *message.Message) error {
	event, ok := inbox.EventFromContext(msg.Context())
	if !ok {
		return errors.New("no event in the context")
	}

	if err := s.db.WriteEffectInTx(msg.Context(), s.effect(msg)); err != nil {
		return err
	}

	if s.fail != nil {
		if err := s.fail(msg); err != nil {
			return err
		}
	}

	s.seen <- handled{event, msg.Copy()}

	return nil
}

func (s *recordingConsumer) await(t *testing.T, processed, duplicates int64) {
	t.Helper()
	await(t, "events and duplicates", func() bool {
		return s.processed.Load() >= processed && s.duplicates.Load() >= duplicates
	})

	if p, d := s.processed.Load(), s.duplicates.Load(); p != processed || d != duplicates {
		t.Fatalf("%d events and %d duplicates, want %d and %d", p, d, processed, duplicates)
	}
}

// deliverTwice nacks every message once after its commit, as if the ack had been lost.
func deliverTwice() message.HandlerMiddleware {
	var nacked sync.Map

	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			out, err := h(msg)
			if err != nil {
				return out, err
			}

			if _, before := nacked.LoadOrStore(string(msg.Payload), true); !before {
				return nil, errors.New("delivered again on purpose")
			}

			return out, nil
		}
	}
}
