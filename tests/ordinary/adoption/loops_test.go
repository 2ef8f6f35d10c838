package adoption_test

import (
	"context"
	"database/sql"
	"errors"
	"log"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/watermillnats"
)

// loopWay is how a service runs the body of its loop.
type loopWay string

const (
	plainLoop  loopWay = "on plain Watermill"
	ownLoop    loopWay = "in a loop that calls the middleware"
	routedLoop loopWay = "as in the recipe"
)

// looping is one instance of a service with a loop.
type looping struct {
	way  loopWay
	ib   *inbox.Inbox
	repo *sql.DB
}

func newLooping(t *testing.T, db *testdb.DB, way loopWay) looping {
	t.Helper()

	var ib *inbox.Inbox

	switch way {
	case plainLoop:
		return looping{way: way, repo: db.DB}
	case ownLoop:
		ib = db.New(t, fixture.Consumer("billing"), fixture.Source("orders"))
	case routedLoop:
		ib = db.New(t)
	}

	return looping{way, ib, ib.DB()}
}

// start runs the loop. When stop returns, the process could exit.
func (l looping) start(t *testing.T, sub message.Subscriber, topic string, body message.NoPublishHandlerFunc) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	ended := running.Go(func() error { return l.run(ctx, sub, topic, body) })

	stop = sync.OnceFunc(func() {
		cancel()
		require.OK(t, require.Await(t, "the loop's end", ended))
	})
	t.Cleanup(stop)

	return stop
}

func (l looping) run(ctx context.Context, sub message.Subscriber, topic string, body message.NoPublishHandlerFunc) error {
	switch l.way {
	case routedLoop:
		router := newRouterForLoops(l.ib)
		router.AddConsumerHandler("billing", topic, sub, body)

		return router.Run(ctx)
	case ownLoop:
		background, cancel := context.WithCancel(context.WithoutCancel(ctx))
		ended := running.Go(func() error { return l.ib.Run(background) })

		err := loop{"billing", topic}.consume(ctx, l.ib, sub, body)

		cancel()

		return errors.Join(err, <-ended)
	default:
		return consumePlainly(ctx, sub, topic, body)
	}
}

func consumePlainly(ctx context.Context, sub message.Subscriber, topic string, body message.NoPublishHandlerFunc) error {
	messages, err := sub.Subscribe(ctx, topic)
	if err != nil {
		return err
	}

	for msg := range messages {
		if body(msg) != nil {
			msg.Nack()
		} else {
			msg.Ack()
		}
	}

	return nil
}

func forEachLoop(t *testing.T, ways []loopWay, test func(t *testing.T, db *testdb.DB, way loopWay)) {
	t.Helper()

	if !running.Slow(t) {
		return
	}

	for _, way := range ways {
		testdb.ForEach(t, []testdb.Engine{testdb.PQ}, string(way), func(t *testing.T, db *testdb.DB) { test(t, db, way) })
	}
}

// newNATSSubscriber returns Watermill's subscriber. Each subscription reads its stream from the start, as it does after
// watermill-nats has deleted its durable in a shutdown.
func newNATSSubscriber(t *testing.T, ackWait time.Duration, opts ...nats.SubOpt) message.Subscriber {
	t.Helper()

	sub, err := watermillnats.NewSubscriber(wmnats.SubscriberConfig{
		URL: servers.Addr(t, "nats"), AckWaitTimeout: ackWait,
		JetStream: wmnats.JetStreamConfig{AutoProvision: true, SubscribeOptions: append(opts, nats.ManualAck(), nats.AckWait(ackWait))},
	}, watermill.NopLogger{})
	running.CloseLater(t, sub, err)

	return sub
}

// newNATSTopic returns a new topic with one event, and a function that adds another event.
func newNATSTopic(t *testing.T, first string) (topic string, add func(id string)) {
	t.Helper()

	pub, err := watermillnats.NewPublisher(wmnats.PublisherConfig{
		URL: servers.Addr(t, "nats"), JetStream: wmnats.JetStreamConfig{AutoProvision: true},
	}, watermill.NopLogger{})
	running.CloseLater(t, pub, err)

	topic = "loop-" + watermill.NewShortUUID()
	add = func(id string) { require.OK(t, pub.Publish(topic, message.NewMessage(id, nil))) }
	add(first)

	return topic, add
}

//nolint:paralleltest // it replaces the output of the default logger
func TestALoopsErrorIsLogged(t *testing.T) {
	var output running.Output

	defer log.SetOutput(log.Writer())

	log.SetOutput(&output)

	topic, _ := newNATSTopic(t, "order")
	l := newLooping(t, testdb.Open(t, testdb.SQLite), routedLoop)
	l.start(t, newNATSSubscriber(t, time.Hour), topic, failingOnce(func(*message.Message) error { return nil }))
	require.Eventually(t, "the log has the error", func() bool { return strings.Contains(output.End(), "failed after the work") })
}

// watermill-kafka PR 11
func TestAnEndedLoopIsReportedAndLeavesItsSubscriberOpen(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.Default())
	db.SetDuration(t, "Heartbeat", 100*time.Millisecond)

	s, shared := fixture.New(t, db), newNATSSubscriber(t, time.Hour)
	write := func(msg *message.Message) error { return s.Write(msg.Context(), msg.UUID) }
	orders, _ := newNATSTopic(t, "order")
	refunds, addRefund := newNATSTopic(t, "refund")

	router := newRouterForLoops(s.Inbox)
	billing := router.AddConsumerHandler("billing", orders, shared, write)
	router.AddConsumerHandler("refunds", refunds, shared, write)
	running.Run(t, router)
	db.AwaitEffects(t, "order", "refund")

	billing.Stop()
	require.Eventually(t, "the ended loop is unready", func() bool {
		health, err := s.Inbox.Health(t.Context(), 0)
		require.OK(t, err)

		return slices.ContainsFunc(health.Consumers, func(c inbox.ConsumerHealth) bool {
			return c.Consumer == "billing" && c.State == inbox.HealthUnready
		})
	})

	addRefund("later refund")
	db.AwaitEffects(t, "order", "refund", "later refund")
}

func TestALoopKeepsTheOrderOfPrefetchedMessages(t *testing.T) {
	t.Parallel()

	forEachLoop(t, []loopWay{plainLoop, routedLoop}, func(t *testing.T, db *testdb.DB, way loopWay) {
		ids, handled := running.Numbered("order-%d", 40), new(running.Recorder)

		backlog := make(running.Broker, len(ids))
		for _, id := range ids {
			backlog <- message.NewMessage(id, nil)
		}

		newLooping(t, db, way).start(t, backlog, "orders", func(msg *message.Message) error { return handled.Publish("", msg) })
		require.Eventually(t, "the backlog's end", func() bool { return len(handled.UUIDs()) == len(ids) })
		require.Equal(t, "the order", handled.UUIDs(), ids)
	})
}

// Wolverine 689
func TestALoopsCleanDeploymentDoublesNoOutput(t *testing.T) {
	t.Parallel()

	forEachLoop(t, []loopWay{plainLoop, ownLoop, routedLoop}, func(t *testing.T, db *testdb.DB, way loopWay) {
		db.SetDuration(t, "Forget", time.Hour) // only the shutdown can record that an output is published

		topic, add := newNATSTopic(t, "first")
		invoices := new(running.Recorder)

		runUntil := func(last string) {
			var events message.Publisher = invoices

			l := newLooping(t, db, way)
			if way != plainLoop {
				events = fixture.NewPublisher(t, l.ib, "events", invoices)
			}

			stop := l.start(t, newNATSSubscriber(t, time.Hour), topic, func(msg *message.Message) error {
				return events.Publish("invoices", message.NewMessageWithContext(msg.Context(), msg.UUID, nil))
			})
			require.Eventually(t, "the invoice "+last, func() bool { return slices.Contains(invoices.UUIDs(), last) })
			stop()
		}

		runUntil("first")
		add("second")
		runUntil("second")

		want := []string{"first", "second"}
		if way == plainLoop {
			want = []string{"first", "first", "second"}
		}

		require.Equal(t, "invoices", invoices.UUIDs(), want)
	})
}

// givingUp returns a body whose first calls wait for the end of their context, and then return result.
func givingUp(db *testdb.DB, l looping, times int32, result error) message.NoPublishHandlerFunc {
	var calls atomic.Int32

	return func(msg *message.Message) error {
		if calls.Add(1) <= times {
			<-msg.Context().Done()

			if l.way == plainLoop { // lets the subscriber see its deadline before the ack
				<-time.After(time.Second)
			}

			return result
		}

		return db.WriteEffect(context.WithoutCancel(msg.Context()), l.repo, msg.UUID)
	}
}

func TestALoopThatGivesUpAtWatermillSQLsDeadlineLosesNoEvent(t *testing.T) {
	t.Parallel()

	forEachLoop(t, []loopWay{plainLoop, ownLoop, routedLoop}, func(t *testing.T, db *testdb.DB, way loopWay) {
		db.SetDuration(t, "Overtime", 3*time.Second)

		topics := testdb.Open(t, testdb.MySQL).DB
		require.OK(t, clients.SQLPublisher(t, topics).Publish("orders", message.NewMessage("order", []byte("{}"))))

		sub := clients.SQLSubscriber(t, topics, 2*time.Second)

		var result error
		if way == ownLoop { // as the manual asks of such a loop
			result = context.DeadlineExceeded
		}

		l := newLooping(t, db, way)
		l.start(t, sub, "orders", givingUp(db, l, 1, result))
		require.Eventually(t, "the event's effect", func() bool { return db.Effects(t)["order"] > 0 })
	})
}

// With a poison queue, the delivery after three overruns would skip the handler.
func TestTheLastDeliveryOfNATSReachesALoopsBody(t *testing.T) {
	t.Parallel()

	forEachLoop(t, []loopWay{plainLoop, routedLoop}, func(t *testing.T, db *testdb.DB, way loopWay) {
		db.SetDuration(t, "Grace", 500*time.Millisecond)
		db.SetDuration(t, "Overtime", 500*time.Millisecond)

		topic, _ := newNATSTopic(t, "order")
		l := newLooping(t, db, way)
		l.start(t, newNATSSubscriber(t, 5*time.Second, nats.MaxDeliver(4)), topic, givingUp(db, l, 3, context.Canceled))
		db.AwaitEffects(t, "order")
	})
}
