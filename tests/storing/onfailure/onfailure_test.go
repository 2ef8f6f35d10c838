// Package onfailure_test tests subscribers with WithStoreOnFailure: messages go straight to the handler, and only those
// that fail are stored, for further attempts.
package onfailure_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/requestreply"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	process.Main(childVariable, childSpec.run)
	process.Main(crashVariable, crashSpec.run)
	process.Main(holdVariable, holdBehindFailure)
	process.Main(poisonVariable, poisonSpec.run)
	running.SetParallel(8)
	leaks.Verify(m)
}

const (
	billing = "billing"
	orders  = "orders"
)

var (
	errNoCustomer = errors.New("no such customer")
	errBrokerAway = errors.New("the broker is away")
)

// station is a service with one handler, which writes an effect and then does what then says.
type station struct {
	*testdb.DB

	inbox  *inbox.Inbox
	broker *gochannel.GoChannel // acks are awaited by deliver
	opts   []inbox.SubscriberOption
	plain  bool // without the middleware
	stores bool // all messages, not only those that fail
	outer  []message.HandlerMiddleware
	pub    message.Publisher
	then   func(run int, msg *message.Message) ([]*message.Message, error)

	mu   sync.Mutex
	runs map[string]int
}

// withStation gives the test a new station on its database.
func withStation(test func(t *testing.T, s *station)) testdb.Test {
	return func(t *testing.T, db *testdb.DB) {
		test(t, newStation(t, db))
	}
}

func newStation(t *testing.T, db *testdb.DB) *station {
	t.Helper()

	return &station{
		DB: db, runs: make(map[string]int), broker: gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil),
		then:  func(int, *message.Message) ([]*message.Message, error) { return nil, nil },
		inbox: db.New(t),
	}
}

// failing returns a handler that fails until run.
func failing(until int) func(run int, _ *message.Message) ([]*message.Message, error) {
	return func(run int, _ *message.Message) ([]*message.Message, error) {
		if run < until {
			return nil, errNoCustomer
		}

		return nil, nil
	}
}

func invoicing(_ int, msg *message.Message) ([]*message.Message, error) {
	return message.Messages{message.NewMessage("invoice of "+msg.UUID, nil)}, nil
}

func newOrder(id string) *message.Message { return message.NewMessage(id, []byte("order "+id)) }

func (s *station) handle(msg *message.Message) ([]*message.Message, error) {
	s.mu.Lock()
	s.runs[msg.UUID]++
	run := s.runs[msg.UUID]
	s.mu.Unlock()

	write := func(tx *sql.Tx) error { return s.WriteEffect(msg.Context(), tx, msg.UUID) }

	if s.plain {
		if _, err := s.then(run, msg); err != nil {
			return nil, err
		}

		return nil, inbox.InTx(msg.Context(), write)
	}

	tx, _ := inbox.TxFromContext(msg.Context())
	if err := write(tx); err != nil {
		return nil, err
	}

	return s.then(run, msg)
}

func (s *station) start(t *testing.T) {
	t.Helper()
	s.startOn(t, s.broker)
}

func (s *station) startOn(t *testing.T, broker message.Subscriber) {
	t.Helper()

	opts := append([]inbox.SubscriberOption{inbox.WithBackoff(time.Millisecond, 20*time.Millisecond), inbox.WithConcurrency(16)}, s.opts...)
	if !s.stores {
		opts = append(opts, inbox.WithStoreOnFailure())
	}

	sub, err := s.inbox.Subscriber(billing, broker, opts...)
	require.OK(t, err)

	router := running.NewRouter(t)
	router.AddMiddleware(s.outer...)

	if !s.plain {
		router.AddMiddleware(s.inbox.Middleware)
	}

	if s.pub == nil {
		router.AddConsumerHandler(billing, orders, sub, fixture.WithoutOutputs(s.handle))
	} else {
		router.AddHandler(billing, orders, sub, "invoices", s.pub, s.handle)
	}

	running.Run(t, router)
}

// deliver returns when the broker has the acks.
func (s *station) deliver(t *testing.T, ids ...string) {
	t.Helper()

	for _, id := range ids {
		require.OK(t, s.broker.Publish(orders, newOrder(id)))
	}
}

func (s *station) ran(id string) int {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.runs[id]
}

func (s *station) stored(t *testing.T) int {
	t.Helper()

	return s.Count(t, "inbox_payloads")
}

func (s *station) dead(t *testing.T) []inbox.Entry {
	t.Helper()

	return testdb.Dead(t, s.inbox)
}

// awaitDone waits until the handler has run this often for an event, and nothing is stored.
func (s *station) awaitDone(t *testing.T, id string, runs int) {
	t.Helper()
	require.Eventually(t, id+" is done", func() bool { return s.ran(id) == runs && s.stored(t) == 0 })
}

// awaitDeadLetter returns the only dead letter, whose last error must have these words.
func (s *station) awaitDeadLetter(t *testing.T, words ...string) inbox.Entry {
	t.Helper()

	letter := testdb.AwaitDead(t, s.inbox, 1)[0]
	require.Contains(t, letter.LastError, words...)

	return letter
}

func TestMessagesThatSucceed(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "are never stored", withStation(func(t *testing.T, s *station) {
		s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			require.Equal(t, "stored messages while "+msg.UUID+" is handled", s.storedIn(msg.Context()), 0)

			return nil, nil
		}
		s.start(t)
		s.deliver(t, "e1", "e2", "e1")
		require.Equal(t, "stored messages", s.stored(t), 0)
		require.Equal(t, "runs of a duplicate", s.ran("e1"), 1)
		s.RequireOnce(t, "e1", "e2")
	}))

	testdb.ForEachDialect(t, "have one effect if the handler only uses InTx", withStation(func(t *testing.T, s *station) {
		s.plain = true
		s.start(t)
		s.deliver(t, "e1", "e1")
		require.Equal(t, "stored messages", s.stored(t), 0)
		s.RequireOnce(t, "e1")
	}))
}

func (s *station) storedIn(ctx context.Context) (n int) {
	tx, _ := inbox.TxFromContext(ctx)
	if err := tx.QueryRowContext(ctx, "SELECT count(*) FROM "+s.Table("inbox_payloads")).Scan(&n); err != nil {
		return -1
	}

	return n
}

func TestMessagesThatFail(t *testing.T) {
	t.Parallel()

	// watermill 414
	testdb.ForEachDialect(t, "are acked to the broker at once, and come again until they succeed", withStation(func(t *testing.T, s *station) {
		s.then = failing(4)
		s.start(t)
		s.deliver(t, "e1")
		s.awaitDone(t, "e1", 4)
		s.deliver(t, "e1")
		require.Equal(t, "runs", s.ran("e1"), 4)
		s.RequireOnce(t, "e1")
	}))

	testdb.ForEachDialect(t, "come again if the handler panics, or only uses InTx", withStation(func(t *testing.T, s *station) {
		s.plain = true
		s.outer = []message.HandlerMiddleware{middleware.Recoverer}
		s.then = func(run int, _ *message.Message) ([]*message.Message, error) {
			if run < 3 {
				panic("oops")
			}

			return nil, nil
		}
		s.start(t)
		s.deliver(t, "e1")
		s.awaitDone(t, "e1", 3)
		s.RequireOnce(t, "e1")
	}))

	testdb.ForEachDialect(t, "are dead letters after the last attempt, with their error, and requeueing runs them again", withStation(func(t *testing.T, s *station) {
		s.opts = []inbox.SubscriberOption{inbox.WithMaxAttempts(3)}
		s.then = failing(4)
		s.start(t)
		s.deliver(t, "bad")

		entry := s.awaitDeadLetter(t)
		require.Equal(t, "attempts", entry.Attempts, 3)
		require.Equal(t, "runs", s.ran("bad"), 3)
		require.Equal(t, "last error", entry.LastError, errNoCustomer.Error())
		require.Equal(t, "payload", string(entry.Message.Payload), "order bad")
		require.Equal(t, "topic", entry.Topic, orders)

		s.deliver(t, "bad") // acked, and not run
		require.Equal(t, "runs after a redelivery", s.ran("bad"), 3)

		_, err := s.inbox.Requeue(t.Context(), entry.Key)
		require.OK(t, err)
		s.awaitDone(t, "bad", 4)
		s.RequireOnce(t, "bad")
	}))

	testdb.ForEachDialect(t, "are dead letters at once if one attempt is all they have", withStation(func(t *testing.T, s *station) {
		s.opts = []inbox.SubscriberOption{inbox.WithMaxAttempts(1)}
		s.then = failing(2)
		s.start(t)
		s.deliver(t, "bad", "e1")
		testdb.AwaitDead(t, s.inbox, 2)
		require.Equal(t, "runs", s.ran("bad"), 1)
	}))

	// As with Watermill's subscribers for NATS (AckWaitTimeout) and SQL (AckDeadline).
	testdb.ForEachDialect(t, "come again without an ack deadline if they have overrun the broker's, which costs no attempt", withStation(func(t *testing.T, s *station) {
		ctx, deadline := context.WithCancelCause(t.Context())
		s.broker = gochannel.NewGoChannel(gochannel.Config{PreserveContext: true}, nil)
		s.plain, s.opts = true, []inbox.SubscriberOption{inbox.WithMaxAttempts(2)}
		s.then = func(run int, msg *message.Message) ([]*message.Message, error) {
			if run > 1 {
				return nil, errors.Join(errNoCustomer, msg.Context().Err())
			}

			deadline(errors.New("the ack deadline has passed"))
			<-msg.Context().Done()

			return nil, msg.Context().Err()
		}
		s.outer = []message.HandlerMiddleware{inbox.RecordErrors}
		s.start(t)

		slow := message.NewMessage("slow", nil)
		slow.SetContext(ctx)
		require.OK(t, s.broker.Publish(orders, slow))
		require.Equal(t, "last error", s.awaitDeadLetter(t).LastError, errNoCustomer.Error())
		require.Equal(t, "runs", s.ran("slow"), 3)
	}))

	// As with the subscribers of brokers/ after a rebalance or a lost channel.
	testdb.ForEachDialect(t, "stay with a broker that has taken them back to deliver them in order", withStation(func(t *testing.T, s *station) {
		ctx, revoke := context.WithCancelCause(t.Context())
		s.broker = gochannel.NewGoChannel(gochannel.Config{PreserveContext: true}, nil)
		s.plain = true
		stored := make(chan int, 1)
		s.then = func(run int, msg *message.Message) ([]*message.Message, error) {
			if run == 2 {
				stored <- s.Count(t, "inbox_payloads")
			}

			if run > 1 {
				return nil, nil
			}

			revoke(ordering.ErrTakenBack)
			<-msg.Context().Done()

			return nil, msg.Context().Err()
		}
		s.start(t)

		revoked := message.NewMessage("revoked", nil)
		revoked.SetContext(ctx)
		require.OK(t, s.broker.Publish(orders, revoked))
		require.Equal(t, "stored when it came again", require.Await(t, "the next delivery", stored), 0)
	}))

	// watermill 184, 192, 265
	testdb.ForEachDialect(t, "without an id are dead letters with a generated one, and do not stop the others", withStation(func(t *testing.T, s *station) {
		s.start(t)
		s.deliver(t, "", "e1")
		s.RequireOnce(t, "e1")

		entry := s.awaitDeadLetter(t, inbox.ErrNoEventID.Error())
		require.Equal(t, "payload", string(entry.Message.Payload), "order ")
		require.Equal(t, "runs", s.ran(""), 0)
	}))
}

func TestOutputsThatCannotBePublished(t *testing.T) {
	t.Parallel()

	// MassTransit 3791, 4990
	testdb.ForEachDialect(t, "are published later, without running the handler again", withStation(func(t *testing.T, s *station) {
		pub := new(running.Recorder)
		pub.FailNext(3, errBrokerAway)

		s.pub = pub
		s.then = invoicing
		s.start(t)
		s.deliver(t, "e1")
		s.awaitDone(t, "e1", 1)
		require.Equal(t, "published", pub.UUIDs(), []string{"invoice of e1"})
		s.RequireOnce(t, "e1")
	}))
}

func TestLeftOversOfStoreThenProcess(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "are dispatched, too", withStation(func(t *testing.T, s *station) {
		broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
		_, stop := fixture.Subscribe(t, s.inbox, broker)
		require.OK(t, broker.Publish(orders, message.NewMessage("e1", nil)))
		stop()
		require.Equal(t, "stored messages", s.stored(t), 1)

		s.start(t)
		s.AwaitOnce(t, "e1")
	}))
}

func TestRequestThatComesAgainIsAnsweredAgain(t *testing.T) {
	t.Parallel()

	forEachMode(t, "since the first answer may have been lost", func(t *testing.T, s *station) {
		sent := new(running.Recorder)
		s.pub = sent
		s.then = func(run int, _ *message.Message) ([]*message.Message, error) {
			if run == 1 {
				return nil, errNoCustomer
			}

			return []*message.Message{message.NewMessage("answer", nil)}, nil
		}
		s.start(t)

		for n := 1; n <= 3; n++ {
			request := message.NewMessage("e1", nil)
			request.Metadata.Set(requestreply.OperationIDMetadataKey, fmt.Sprint(n))
			require.OK(t, s.broker.Publish(orders, request))
			require.Eventually(t, "it is answered", func() bool { return len(sent.Messages()) == n && s.stored(t) == 0 })
		}

		require.Equal(t, "runs", s.ran("e1"), 2)
		s.RequireOnce(t, "e1")
	})
}

func TestMiddlewareOutsideThatCallsTheHandlerAgainGetsNoError(t *testing.T) {
	t.Parallel()

	forEachMode(t, "after the first call has succeeded", func(t *testing.T, s *station) {
		errs := make(chan error, 1)
		s.outer = []message.HandlerMiddleware{func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				outputs, err := middleware.Duplicator(h)(msg)
				errs <- err

				return outputs, err
			}
		}}
		s.start(t)
		s.deliver(t, "e1")
		require.OK(t, require.Await(t, "the result", errs))
		s.AwaitEmptyQueue(t)
		require.Equal(t, "runs", s.ran("e1"), 1)
		s.RequireOnce(t, "e1")
	})
}
