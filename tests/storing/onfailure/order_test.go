package onfailure_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cqrsinbox"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestFailedMessageHoldsItsKey(t *testing.T) {
	t.Parallel()

	for name, opts := range map[string][]inbox.Option{"alone": nil, "with batching": {inbox.WithBatching(8)}} {
		testdb.ForEach(t, testdb.All, "until it succeeds, while other keys continue, "+name, func(t *testing.T, db *testdb.DB) {
			s := newShop(t, db, "a2")
			p := s.newProcess(t, opts...).serve(t, s.handle, holdByLetter...)

			p.DeliverIDs(t, "a1", "a2", "b1", "a3", "b2", "a4", "a2", "a3", "a1")
			require.Equal(t, "commits of a", s.commitsOf("a"), "a1")
			require.Equal(t, "commits of b", s.commitsOf("b"), "b1 b2")
			require.Equal(t, "calls for a held message", s.callsOf("a3"), "")
			require.Equal(t, "stored messages", s.rows(t), 3)

			s.repair(t, p, "a2")

			p.DeliverIDs(t, "a5") // the ack of a direct message follows its commit
			require.Equal(t, "commits of a", s.commitsOf("a"), "a1 a2 a3 a4 a5")
			require.Equal(t, "stored messages", s.rows(t), 0)
			require.Equal(t, "logged errors", len(s.log.Errors()), 0)
		})
	}

	testdb.ForEach(t, testdb.All, "in other processes, also if they store every message", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db, "a1")
		first, second, storing := s.start(t), s.start(t), s.newProcess(t).serve(t, s.handle, byLetter)

		first.DeliverIDs(t, "a1")
		second.DeliverIDs(t, "a1", "a2") // as after a rebalance
		storing.DeliverIDs(t, "a3")
		first.DeliverIDs(t, "a2", "a4")
		require.Equal(t, "calls", s.callsOf("a"), "a1")

		s.repair(t, second, "a1")
		require.Equal(t, "commits", s.commitsOf("a"), "a1 a2 a3 a4")
	})

	testdb.ForEach(t, testdb.All, "against a handler that runs before its InTx", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db, "a1")
		p := s.newProcess(t)
		sub, err := p.inbox.Subscriber(billing, p.Broker, inbox.WithStoreOnFailure(), byLetter, retryByHand)
		require.OK(t, err)
		p.router.AddConsumerHandler(billing, orders, sub, s.handle)
		running.Run(t, p.router)

		p.DeliverIDs(t, "a1", "a2", "b1")
		require.Equal(t, "calls", s.callsOf("a"), "a1")
		require.Equal(t, "commits", s.commitsOf(""), "b1")

		s.repair(t, p, "a1")
		require.Equal(t, "commits", s.commitsOf("a"), "a1 a2")
	})

	testdb.ForEach(t, testdb.All, "against a redelivery, and a message that fails before its claim", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db, "a1")
		refusal := make(chan error, 1)
		refusal <- errNoCustomer

		p := s.newProcess(t)
		p.router.AddMiddleware(running.Before(func(msg *message.Message) error {
			if msg.UUID == "a3" && len(refusal) > 0 {
				return <-refusal
			}

			return nil
		}))
		p.serve(t, s.handle, holdByLetter...)

		redelivered := message.NewMessage("a2", nil)
		redelivered.Metadata.Set("nats_redelivered", "true")
		p.Deliver(t, message.NewMessage("a1", nil), redelivered, message.NewMessage("a3", nil))
		require.Equal(t, "calls", s.callsOf("a"), "a1")

		s.repair(t, p, "a1")
		require.Equal(t, "commits", s.commitsOf("a"), "a1 a2 a3")
	})

	testdb.ForEachDialect(t, "against the parts of a message that a middleware splits", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db, "a1x")
		p := s.newProcess(t)
		p.router.AddMiddleware(func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				for _, part := range []string{"x", "y"} {
					if _, err := h(message.NewMessageWithContext(msg.Context(), msg.UUID+part, nil)); err != nil {
						return nil, err
					}
				}

				return nil, nil
			}
		})
		p.serve(t, s.handle, holdByLetter...)

		p.DeliverIDs(t, "a1", "a2")
		s.repair(t, p, "a1")
		require.Equal(t, "commits", s.commitsOf("a"), "a1x a1y a2x a2y")
	})
}

func TestDeadLetterOfADirectMessage(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "frees its key", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db, "a1")
		s.start(t, inbox.WithMaxAttempts(1)).DeliverIDs(t, "a1", "a2", "a1", "a3")
		require.Equal(t, "commits", s.commitsOf("a"), "a2 a3")
		require.Equal(t, "stored messages", s.rows(t), 1)
	})

	testdb.ForEach(t, testdb.All, "blocks its key with WithStrictOrder", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db, "a1")
		p := s.start(t, inbox.WithMaxAttempts(1), inbox.WithStrictOrder())

		p.DeliverIDs(t, "a1", "a2", "b1")
		require.Equal(t, "dead letters", len(testdb.Dead(t, p.inbox)), 1)
		require.Equal(t, "commits", s.commitsOf(""), "b1")

		s.repair(t, p, "a1")
		require.Equal(t, "commits", s.commitsOf("a"), "a1 a2")
	})
}

// Keys drain and are held again all the time, while two processes get every message.
func TestOrderSurvivesFailuresAndPauses(t *testing.T) {
	t.Parallel()

	each := 10
	if !testing.Short() {
		each = 40
	}

	testdb.ForEach(t, testdb.All, "in two processes", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db)
		s.broken = func(string) bool { return rand.IntN(8) == 0 }
		opts := []inbox.SubscriberOption{inbox.WithStoreOnFailure(), byLetter, inbox.WithBackoff(time.Millisecond, time.Millisecond)}
		batching, plain := s.newProcess(t, inbox.WithBatching(8)).serve(t, s.handle, opts...), s.newProcess(t).serve(t, s.handle, opts...)
		want := make(map[string][]string)

		for i := range each {
			var ids []string

			for _, key := range []string{"a", "b", "c", "d"} {
				id := fmt.Sprint(key, i)
				ids, want[key] = append(ids, id), append(want[key], id)
			}

			switch i {
			case each / 2:
				require.OK(t, plain.inbox.Pause(t.Context(), billing))
			case each * 3 / 4:
				require.OK(t, plain.inbox.Resume(t.Context(), billing))
			}

			var both sync.WaitGroup

			both.Go(func() { batching.DeliverIDs(t, ids...) })
			plain.DeliverIDs(t, ids...)
			both.Wait()
		}

		s.AwaitEmptyQueue(t)

		for key, ids := range want { // the calls, because the processes' AfterCommit functions may race
			calls := slices.Compact(strings.Fields(s.callsOf(key)))
			require.Equal(t, "calls of "+key, calls, ids)
			require.Equal(t, "commits of "+key, len(strings.Fields(s.commitsOf(key))), each)
		}
	})
}

const holdVariable = "INBOX_TEST_HOLD_CHILD"

// holdBehindFailure is a process in which a1 fails, and a2 is stored behind it.
func holdBehindFailure(database process.Database) error {
	db, err := database.Open()
	if err != nil {
		return err
	}

	ib, err := db.NewInbox(inbox.WithLogger(watermill.NopLogger{}))
	if err != nil {
		return err
	}

	broker, router := running.NewBroker(), message.NewDefaultRouter(watermill.NopLogger{})
	fail := func(*message.Message) error { return errNoCustomer }

	if _, err := ib.AddConsumerHandler(router, billing, orders, broker, fail, inbox.WithStoreOnFailure(), byLetter, retryByHand); err != nil {
		return err
	}

	go func() {
		for _, id := range []string{"a1", "a2"} {
			msg := message.NewMessage(id, nil)
			broker <- msg
			<-msg.Acked()
		}

		fmt.Println("acked")
	}()

	return router.Run(context.Background())
}

func TestKeyIsStillHeldAfterSIGKILL(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX, testdb.MySQL, testdb.SQLite}, "in the next process", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db)
		db.New(t)

		child := process.Start(t, holdVariable, process.DatabaseOf(db))
		require.Equal(t, "the child's output", require.Await(t, "the child's acks", child.Lines), "acked")
		child.Kill(t)

		p := s.start(t)
		p.DeliverIDs(t, "a2", "a3", "b1")
		require.Equal(t, "commits", s.commitsOf(""), "b1")

		s.repair(t, p, "a1")
		require.Equal(t, "commits", s.commitsOf("a"), "a1 a2 a3")
	})
}

func TestOvertakingWithoutAKey(t *testing.T) {
	t.Parallel()

	for name, test := range map[string]struct {
		opts     []inbox.SubscriberOption
		warnings int
	}{
		"causes one warning":                 {nil, 1},
		"is quiet with WithoutOrder":         {[]inbox.SubscriberOption{inbox.WithoutOrder()}, 0},
		"is quiet if the keys are different": {holdByLetter, 0},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, name, func(t *testing.T, db *testdb.DB) {
			s := newShop(t, db, "a1")
			p := s.newProcess(t).serve(t, s.handle, test.opts...)

			p.DeliverIDs(t, "b1")
			p.DeliverIDs(t, "a1")
			p.DeliverIDs(t, "b1") // a duplicate overtakes nothing
			require.Equal(t, "warnings before a message is overtaken", s.warningsOfOvertaking(), 0)

			p.DeliverIDs(t, "b2")
			p.DeliverIDs(t, "b3")
			require.Equal(t, "warnings", s.warningsOfOvertaking(), test.warnings)
		})
	}
}

func TestOptionsThatContradictTheOrder(t *testing.T) {
	t.Parallel()

	ib := testdb.Open(t, testdb.SQLite).New(t)
	add := func(opts ...inbox.SubscriberOption) error {
		_, _, err := ib.WrapHandler(billing, running.NewBroker(), message.PassthroughHandler, opts...)

		return err
	}

	require.ErrorNames(t, add(inbox.WithoutOrder(), byLetter), "WithoutOrder", "WithOrderingKey")
	require.ErrorNames(t, add(inbox.WithStrictOrder()), "WithStrictOrder requires WithOrderingKey")
}

type orderChanged struct{ ID string }

func TestGroupProcessorKeepsItsOrderWithoutAKey(t *testing.T) {
	t.Parallel()

	for name, test := range map[string]struct {
		opts []inbox.SubscriberOption
		want string
	}{
		"by default":               {nil, "placed paid shipped"},
		"with WithStrictOrder":     {[]inbox.SubscriberOption{inbox.WithStrictOrder(), inbox.WithMaxAttempts(1)}, "placed paid shipped"},
		"unless with WithoutOrder": {[]inbox.SubscriberOption{inbox.WithoutOrder()}, "paid shipped placed"},
	} {
		testdb.ForEachDialect(t, name, func(t *testing.T, db *testdb.DB) {
			s, marshaler := newShop(t, db, "placed"), cqrs.JSONMarshaler{}
			p := s.newProcess(t)
			processor, err := cqrsinbox.NewEventGroupProcessor(p.inbox, p.router, cqrs.EventGroupProcessorConfig{
				GenerateSubscribeTopic: func(cqrs.EventGroupProcessorGenerateSubscribeTopicParams) (string, error) { return orders, nil },
				SubscriberConstructor: func(cqrs.EventGroupProcessorSubscriberConstructorParams) (message.Subscriber, error) {
					return p.Broker, nil
				},
				Marshaler: marshaler,
			}, append([]inbox.SubscriberOption{retryByHand}, test.opts...)...)
			require.OK(t, err)
			require.OK(t, processor.AddHandlersGroup(billing,
				cqrs.NewGroupEventHandler(func(ctx context.Context, e *orderChanged) error { return s.handleID(ctx, e.ID) })))
			running.Run(t, p.router)

			for _, id := range []string{"placed", "paid", "shipped"} {
				msg, err := marshaler.Marshal(orderChanged{id})
				require.OK(t, err)

				msg.UUID = id
				p.Deliver(t, msg)
			}

			s.repair(t, p, "placed")
			require.Eventually(t, "placed is committed", func() bool { return s.commitsOf("placed") != "" })
			require.Equal(t, "commits", s.commitsOf(""), test.want)
			require.Equal(t, "warnings", s.warningsOfOvertaking(), 0)
		})
	}
}

func TestKeyIsHeldOnShardedTables(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, "of one server", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db, "a1")
		p := s.newProcess(t, byShard).serve(t, s.handle, holdByLetter...)

		p.DeliverIDs(t, "a1", "a2", "b1", "a3")
		require.Equal(t, "commits", s.commitsOf(""), "b1")

		s.repair(t, p, "a1")
		require.Equal(t, "commits", s.commitsOf("a"), "a1 a2 a3")
	})
}
