package identities_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type collidingService struct {
	*inbox.Inbox

	broker                    running.Broker
	logger                    *watermill.CaptureLoggerAdapter
	handled, collisions, dead atomic.Int64
	rejects                   atomic.Bool
}

func startColliding(t *testing.T, db *testdb.DB, mode string, opts ...inbox.SubscriberOption) *collidingService {
	t.Helper()

	return newColliding(t, db, inbox.WithBatching(16)).start(t, mode, opts...)
}

func newColliding(t *testing.T, db *testdb.DB, opts ...inbox.Option) *collidingService {
	t.Helper()

	s := &collidingService{broker: running.NewBroker(), logger: watermill.NewCaptureLogger()}
	s.Inbox = db.New(t, append(opts, inbox.WithLogger(s.logger), inbox.WithHooks(inbox.Hooks{
		Dead:      func(context.Context, inbox.Event, error) { s.dead.Add(1) },
		Processed: func(context.Context, inbox.Event) { s.handled.Add(1) },
		Collision: func(context.Context, inbox.Event) { s.collisions.Add(1) },
	}))...)

	return s
}

func (s *collidingService) start(t *testing.T, mode string, opts ...inbox.SubscriberOption) *collidingService {
	t.Helper()

	router := message.NewDefaultRouter(running.Log(t))

	handler := func(msg *message.Message) error {
		if s.rejects.Load() {
			return inbox.Reject(msg.Context(), errors.New("declined"))
		}

		return nil
	}

	if mode == "store first" {
		opts = append(opts, inbox.WithOrderingKey(func(*message.Message) string { return "" }))
	}

	if mode == "middleware" {
		router.AddConsumerHandler("billing", "orders", s.broker, handler).AddMiddleware(s.Middleware)
	} else {
		_, err := s.AddConsumerHandler(router, "billing", "orders", s.broker, handler, opts...)
		require.OK(t, err)
	}

	running.Run(t, router)

	return s
}

// sameIDs returns a message with each payload for each of n ids. Every third id is marked as redelivered, which has it stored.
func sameIDs(n int, payloads ...string) (messages []*message.Message) {
	for i := range n {
		for _, payload := range payloads {
			msg := message.NewMessage(fmt.Sprint("e", i), []byte(payload))
			msg.Metadata["nats_redelivered"] = strconv.FormatBool(i%3 == 2)
			messages = append(messages, msg)
		}
	}

	return messages
}

func TestCollisions(t *testing.T) {
	t.Parallel()

	const n = 30

	for _, mode := range collisionModes {
		testdb.ForEachDialect(t, mode+": are kept, reported, and logged once", func(t *testing.T, db *testdb.DB) {
			s := startColliding(t, db, mode)
			s.broker.Deliver(t, sameIDs(n, "", "")...)
			require.Equal(t, "collisions of true duplicates", s.collisions.Load(), 0)

			s.broker.Deliver(t, sameIDs(n, "secret", "")...)
			require.Equal(t, "collisions", s.collisions.Load(), n)
			require.Eventually(t, "each id is handled once", func() bool { return s.handled.Load() == n })
			require.Equal(t, "dead letters", len(testdb.Dead(t, s)), n)
			require.Equal(t, "calls of Hooks.Dead", s.dead.Load(), 0)

			logged := fmt.Sprint(s.logger.Captured())
			require.Equal(t, "warnings", strings.Count(logged, "payload differs"), 1)
			require.Equal(t, "payloads in the log", strings.Count(logged, "secret"), 0)
		})
	}

	for _, mode := range []string{"store on failure", "store first"} {
		testdb.ForEachDialect(t, mode+": can be kept as dead letters, once each", func(t *testing.T, db *testdb.DB) {
			s := startColliding(t, db, mode, inbox.WithCollisionDeadLetters())
			s.broker.Deliver(t, sameIDs(3, "placed", "paid")...)
			s.broker.Deliver(t, sameIDs(3, "placed", "paid")...)

			dead := testdb.Dead(t, s)
			require.Equal(t, "dead letters", len(dead), 3)
			require.Equal(t, "calls of Hooks.Dead", s.dead.Load(), 3)

			for _, e := range dead {
				hash := sha256.Sum256(e.Message.Payload)
				require.Equal(t, "id", e.Event.ID, fmt.Sprintf("%s#%x", e.Message.UUID, hash[:8]))

				_, err := s.Requeue(t.Context(), e.Key)
				require.OK(t, err)
			}

			require.Eventually(t, "both events of each id are handled", func() bool { return s.handled.Load() == 6 })
		})
	}

	testdb.ForEachDialect(t, "are not reported for a record without a fingerprint", func(t *testing.T, db *testdb.DB) {
		s, ev := startColliding(t, db, "middleware"), inbox.Event{Consumer: "billing", Source: "orders", ID: "e0"}
		s.broker.Deliver(t, sameIDs(1, "placed")...)

		_, err := s.Forget(t.Context(), ev)
		require.OK(t, err)
		_, err = s.Import(t.Context(), func(yield func(inbox.Event, error) bool) { yield(ev, nil) })
		require.OK(t, err)

		s.broker.Deliver(t, sameIDs(1, "paid")...)
		require.Equal(t, "handled, collisions", []int64{s.handled.Load(), s.collisions.Load()}, []int64{1, 0})
	})
}

func TestErasingAnEventWithCollisions(t *testing.T) {
	t.Parallel()

	for _, mode := range []string{"store on failure", "store first"} {
		testdb.ForEachDialect(t, mode+": erases its dead letters, but not the reverse", func(t *testing.T, db *testdb.DB) {
			s := startColliding(t, db, mode, inbox.WithCollisionDeadLetters())
			s.place(t, 2)
			s.broker.Deliver(t, sameIDs(2, "paid", "shipped")...)

			erased, err := s.Erase(t.Context(), orderKey("e0"))
			require.OK(t, err)
			require.Equal(t, "erased keys", erased, 1)

			s.broker.Deliver(t, sameIDs(1, "paid")...) // a redelivery does not restore the payload

			dead := testdb.Dead(t, s)
			require.Equal(t, "dead letters", len(dead), 2)
			require.Equal(t, "their messages", []string{dead[0].Message.UUID, dead[1].Message.UUID}, []string{"e1", "e1"})

			_, err = s.Erase(t.Context(), dead[0].Key)
			require.OK(t, err)
			require.Equal(t, "dead letters after erasing one", len(testdb.Dead(t, s)), 1)
			require.Equal(t, "the event's erasure", testdb.Entries(t, s.Inbox, inbox.Filter{EventID: "e1"})[0].Erasure, nil)
		})
	}
}
