package forgetting_test

// These tests follow docs/refused-events.md.

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var (
	inMemory       = onGoChannel(gochannel.Config{})
	withMaxDeliver = onJetStream(natsgo.MaxDeliver(3))
)

// hidden puts a subscriber behind a wrapper with two clients, through which the plugin cannot see.
func hidden(connect client) client {
	type withFallback struct {
		message.Subscriber

		Fallback message.Subscriber
	}

	return func(t *testing.T) (message.Publisher, message.Subscriber) {
		pub, sub := connect(t)

		return pub, withFallback{sub, running.NewBroker()}
	}
}

func (s *service) charge(msg *message.Message) error { return s.Write(msg.Context(), msg.UUID) }

// chargeStrictly asks for a stricter level than the transaction has, and only logs the error.
func (s *service) chargeStrictly(msg *message.Message) error {
	if tx, err := s.Inbox.DB().BeginTx(msg.Context(), &sql.TxOptions{Isolation: sql.LevelSerializable}); err == nil {
		return errors.Join(s.WriteEffect(msg.Context(), tx, msg.UUID), tx.Commit())
	}

	return nil
}

// countReturns counts the deliveries that have passed all middlewares and returned.
func (s *service) countReturns() *atomic.Int32 {
	returned := new(atomic.Int32)

	s.middlewares = slices.Insert(s.middlewares, 0, func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			defer returned.Add(1)

			return h(msg)
		}
	})

	return returned
}

// awaitLetters returns the letters of n refused events.
func (s *service) awaitLetters(t *testing.T, n int) []inbox.Entry {
	t.Helper()

	letters := testdb.AwaitDead(t, s.Inbox, n)
	for _, letter := range letters {
		require.Equal(t, "the kind of "+letter.Event.ID, [2]bool{letter.Refused, letter.Collision}, [2]bool{true, false})
		require.Equal(t, letter.LastError+" names a collision", strings.Contains(letter.LastError, "collision"), false)
	}

	return letters
}

// awaitUpkeep lets the background work make a whole pass. No router may be running.
func awaitUpkeep(t *testing.T, db *testdb.DB) {
	t.Helper()

	passed := make(chan error, 1)
	hooks := inbox.Hooks{Upkept: func(_ context.Context, _ string, err error) { passed <- err }}

	stop := fixture.StartUpkeep(t, db.New(t, inbox.WithHooks(hooks)))
	defer stop()

	require.OK(t, require.Await(t, "the upkeep", passed))
}

// refuse runs a broken service until each event has a letter.
func refuse(t *testing.T, db *testdb.DB, connect client, ids ...string) (*service, []inbox.Entry) {
	t.Helper()

	s := newService(t, db, connect)
	stop := s.start(t, s.chargeWithoutContext)
	s.publish(t, ids...)

	letters := s.awaitLetters(t, len(ids))

	stop()

	return s, letters
}

func TestARefusedEventHasOneLetter(t *testing.T) {
	t.Parallel()

	forgetting := map[string]client{
		"a GoChannel": inMemory,
		"MaxDeliver":  withMaxDeliver,
	}
	if servers.Included(t, "kafka") {
		forgetting["a Kafka group at the newest offset"] = onKafkaGroup("letters", sarama.OffsetNewest)
	}

	for name, connect := range forgetting {
		testdb.ForEachDialect(t, "on "+name, func(t *testing.T, db *testdb.DB) {
			db.SetDuration(t, "Refusal", time.Millisecond)

			s := newService(t, db, connect)
			returned := s.countReturns()
			s.start(t, s.chargeWithoutContext)
			s.publish(t, "e1")
			require.Eventually(t, "three refusals", func() bool { return returned.Load() >= 3 })

			letter := s.awaitLetters(t, 1)[0]
			require.Equal(t, "the letter", []string{letter.Message.UUID, letter.Topic}, []string{"e1", s.topic})
			require.ErrorNames(t, errors.New(letter.LastError), "letter of a refused event", "write-without-context")
			require.Equal(t, "lines", s.Log.Count("refused-letter"), 1)
			db.RequireOnce(t)

			stats, err := s.Inbox.Stats(t.Context())
			require.OK(t, err)
			require.Equal(t, "the counts", stats.Consumers, []inbox.ConsumerStats{{Consumer: "billing", Refused: 1}})
		})
	}

	testdb.ForEachDialect(t, "on a hidden subscriber that forgets", func(t *testing.T, db *testdb.DB) {
		refuse(t, db, hidden(onCoreNATS), "e1", "e2")
	})

	for name, connect := range map[string]client{"core NATS": onCoreNATS, "the preset with NoRequeueOnNack": presetWithoutRequeue(nil)} {
		testdb.ForEach(t, testdb.Servers, "after a stricter BeginTx on "+name, func(t *testing.T, db *testdb.DB) {
			s := newService(t, db, connect)
			s.start(t, s.chargeStrictly)
			s.publish(t, "e1")

			require.ErrorNames(t, errors.New(s.awaitLetters(t, 1)[0].LastError), "BeginTx asks for isolation level")
		})
	}

	testdb.ForEachDialect(t, "if the poison queue leaves it", func(t *testing.T, db *testdb.DB) {
		queue, err := middleware.PoisonQueueWithFilter(running.NewPubSub(t), "poison", func(error) bool { return false })
		require.OK(t, err)

		s := newService(t, db, inMemory)
		s.middlewares = []message.HandlerMiddleware{inbox.FailuresOnly(queue)}
		s.start(t, s.chargeWithoutContext)
		s.publish(t, "e1")
		s.awaitLetters(t, 1)
	})

	testdb.ForEachDialect(t, "also if it has only waited behind other events", func(t *testing.T, db *testdb.DB) {
		var calls atomic.Int32

		s := newService(t, db, inMemory)
		s.start(t, func(msg *message.Message) error {
			calls.Add(1)

			return s.chargeWithoutContext(msg)
		})
		s.publish(t, "r1", "r2", "r3")
		s.awaitLetters(t, 3)
		s.publish(t, running.Numbered("waiting-%d", 20)...)

		s.awaitLetters(t, 23)
		require.Equal(t, "calls", calls.Load(), 3)
	})
}

func TestAnEventThatIsSafeHasNoLetter(t *testing.T) {
	t.Parallel()

	type testCase struct {
		connect    client
		id         string
		isPoisoned bool
		opts       []inbox.Option
	}

	cases := map[string]testCase{
		"in the poison queue":               {connect: inMemory, id: "e1", isPoisoned: true},
		"without an id in the poison queue": {connect: inMemory, isPoisoned: true},
		"without an id on JetStream":        {connect: onJetStream()},
		"or if the user wants no payloads":  {connect: inMemory, id: "e1", opts: []inbox.Option{inbox.WithoutCollisionDeadLetters()}},
	}
	if servers.Included(t, "rabbitmq") {
		cases["on a durable queue"] = testCase{connect: onRabbitMQ(func(*amqp.Config) {}), id: "e1"}
		cases["on a preset"] = testCase{connect: presetWithoutRequeue(nil), id: "e1"}
	}

	for name, c := range cases {
		testdb.ForEachDialect(t, name, func(t *testing.T, db *testdb.DB) {
			s := newService(t, db, c.connect, c.opts...)
			if c.isPoisoned {
				s.addPoisonQueue(t, middleware.Retry{MaxRetries: 1}.Middleware)
			}

			returned := s.countReturns()
			s.start(t, s.chargeWithoutContext)
			s.publish(t, c.id)

			require.Eventually(t, "the refusal", func() bool { return returned.Load() > 0 })
			require.Equal(t, "rows", db.Count(t, "inbox"), 0)
		})
	}
}

func TestALetterGoesOnceItsEventIsHandled(t *testing.T) {
	t.Parallel()

	for name, connect := range map[string]client{"a GoChannel": inMemory, "MaxDeliver": withMaxDeliver} {
		testdb.ForEachDialect(t, "after it is published again on "+name, func(t *testing.T, db *testdb.DB) {
			db.SetDuration(t, "Refusal", time.Millisecond)

			// The service's middleware opens an envelope, and fails for a message that has none.
			unwrap := func(h message.HandlerFunc) message.HandlerFunc {
				return func(msg *message.Message) ([]*message.Message, error) {
					content, isSealed := bytes.CutPrefix(msg.Payload, []byte("sealed "))
					if !isSealed {
						return nil, errors.New("no envelope")
					}

					msg.Payload = content

					return h(msg)
				}
			}

			broken := newService(t, db, connect)
			broken.middlewares = []message.HandlerMiddleware{unwrap, inbox.FailuresOnly(nil)}
			returned := broken.countReturns()
			stop := broken.start(t, broken.chargeWithoutContext)
			require.OK(t, broken.pub.Publish(broken.topic, message.NewMessage("e1", []byte("sealed order"))))
			require.Eventually(t, "the last delivery", func() bool { return returned.Load() >= 3 })

			letter := broken.awaitLetters(t, 1)[0]

			stop()
			awaitUpkeep(t, db)

			fixed := newService(t, db, connect)
			fixed.topic, fixed.middlewares = broken.topic, []message.HandlerMiddleware{unwrap, inbox.FailuresOnly(nil)}
			fixed.awaitLetters(t, 1)
			stop = fixed.start(t, fixed.charge)

			require.OK(t, republish(t.Context(), fixed.Inbox, fixed.pub, letter.Key))
			db.AwaitEffects(t, "e1")
			stop()

			awaitUpkeep(t, db)
			require.Equal(t, "letters and records", [2]int{len(testdb.Dead(t, fixed.Inbox)), db.Count(t, "inbox")}, [2]int{0, 1})
			db.RequireOnce(t, "e1")
		})

		testdb.ForEachDialect(t, "after a delivery to its consumer alone, from "+name, func(t *testing.T, db *testdb.DB) {
			_, letters := refuse(t, db, connect, "e1")
			fixed := newService(t, db, inMemory)

			failing := func(*message.Message) error { return errBusy }
			require.ErrorIs(t, deliver(t.Context(), letters[0], "billing", failing, fixed.Inbox.Middleware), errBusy)

			for range 2 {
				require.OK(t, deliver(t.Context(), letters[0], "billing", fixed.charge, fixed.Inbox.Middleware))
			}

			db.RequireOnce(t, "e1")
			awaitUpkeep(t, db)
			require.Equal(t, "letters", len(testdb.Dead(t, fixed.Inbox)), 0)
		})
	}

	testdb.ForEachDialect(t, "unless another payload has taken its id", func(t *testing.T, db *testdb.DB) {
		s, letters := refuse(t, db, inMemory, "e1")

		other := letters[0]
		other.Message = message.NewMessage("e1", []byte("another order"))
		fixed := newService(t, db, inMemory)
		require.OK(t, deliver(t.Context(), other, "billing", fixed.charge, fixed.Inbox.Middleware))

		awaitUpkeep(t, db)
		s.awaitLetters(t, 1)
	})
}

func TestWhatOperatorsCanDoWithALetter(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "nothing runs it", func(t *testing.T, db *testdb.DB) {
		s, letters := refuse(t, db, inMemory, "e1")
		letter := testdb.Entries(t, s.Inbox, inbox.Filter{Keys: []inbox.Key{letters[0].Key}})[0]

		requeued, err := s.Inbox.Requeue(t.Context(), letter.Key)
		require.OK(t, err)

		asCollision, err := s.Inbox.RequeueCollisions(t.Context(), letter.Key)
		require.OK(t, err)
		require.Equal(t, "requeued", requeued+asCollision, 0)
		require.ErrorNames(t, s.Inbox.RequeueEdited(t.Context(), letter.Key, letter.Revision, nil), "letter of a refused event")
		s.awaitLetters(t, 1)
	})

	testdb.ForEachDialect(t, "a discard leaves the event free to run", func(t *testing.T, db *testdb.DB) {
		_, letters := refuse(t, db, inMemory, "e1")
		fixed := newService(t, db, inMemory)

		discarded, err := fixed.Inbox.Discard(t.Context(), letters[0].Key)
		require.OK(t, err)
		require.Equal(t, "discarded", discarded, 1)

		require.OK(t, deliver(t.Context(), letters[0], "billing", fixed.charge, fixed.Inbox.Middleware))
		db.RequireOnce(t, "e1")
	})
}
