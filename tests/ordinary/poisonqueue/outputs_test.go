package poisonqueue_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// outlet is a broker whose topic "published" can fail with an unknown error.
type outlet struct {
	refuses, closed atomic.Bool

	mu   sync.Mutex
	sent []string
}

func (o *outlet) Publish(topic string, messages ...*message.Message) error {
	if o.closed.Load() || o.refuses.Load() && topic == "published" {
		return errors.New("no leader")
	}

	o.mu.Lock()
	defer o.mu.Unlock()

	o.sent = append(o.sent, running.UUIDs(messages)...)

	return nil
}

func (o *outlet) Close() error {
	o.closed.Store(true)

	return nil
}

func (o *outlet) arrived() []string {
	o.mu.Lock()
	defer o.mu.Unlock()

	return slices.Clone(o.sent)
}

// producer is an instance of the README's service whose handler has one output for each of its topics.
type producer struct {
	*fixture.Shop

	t      *testing.T
	topics []string
	orders running.Broker
	outlet *outlet
	events message.Publisher
}

var (
	publishing = map[string][]string{"published": {"published"}, "published and returned": {"published", "returned"}}
	everyWay   = map[string][]string{"published": {"published"}, "returned": {"returned"}, "both": {"published", "returned"}}
)

type cancelKey struct{}

// startProducer's handler nacks for twice the time of resend.
func startProducer(t *testing.T, db *testdb.DB, resend time.Duration, topics []string, opts ...inbox.Option) *producer {
	t.Helper()
	db.SetDuration(t, "Resend", resend)

	p := &producer{Shop: fixture.NewShop(t, db, opts...), t: t, topics: topics, orders: running.NewBroker(), outlet: new(outlet)}

	var err error

	p.events, err = p.Inbox.Publisher("events", p.outlet)
	require.OK(t, err)

	p.Router.AddHandler("billing", "orders", named{p.orders, "amqp.Subscriber"}, "returned", p.events, p.handle)
	running.Run(t, p.Router)
	t.Cleanup(func() { require.Equal(t, "poisoned", running.UUIDs(p.Poisoned()), nil) })

	return p
}

func (p *producer) handle(msg *message.Message) (returned []*message.Message, err error) {
	for _, topic := range p.topics {
		output := message.NewMessageWithContext(msg.Context(), topic+" "+msg.UUID, nil)
		if topic == "returned" {
			returned = append(returned, output)
		} else {
			err = p.events.Publish(topic, output)
		}
	}

	if cancel, ok := msg.Context().Value(cancelKey{}).(context.CancelFunc); ok {
		cancel()
	}

	return returned, err
}

func (p *producer) outputsOf(ids ...string) (uuids []string) {
	for _, id := range ids {
		for _, topic := range p.topics {
			uuids = append(uuids, topic+" "+id)
		}
	}

	return uuids
}

func (p *producer) isAcked(id string) bool { return isAcked(p.t.Context(), p.t, p.orders, id) }

// commitCancelled delivers an event, and cancels it while its handler runs. It returns the cancelled context.
func (p *producer) commitCancelled(id string) context.Context {
	ctx, cancel := context.WithCancel(p.t.Context())
	defer cancel()

	require.Equal(p.t, "acked", isAcked(context.WithValue(ctx, cancelKey{}, cancel), p.t, p.orders, id), false)
	require.Equal(p.t, "records", p.Count(p.t, "inbox"), 1)

	return ctx
}

func (p *producer) awaitOutputs(ids ...string) {
	want := slices.Sorted(slices.Values(p.outputsOf(ids...)))

	require.Eventually(p.t, "each output has arrived once", func() bool {
		return slices.Equal(slices.Sorted(slices.Values(p.outlet.arrived())), want)
	})
}

func forEachWay(t *testing.T, ways map[string][]string, sentence string, test func(t *testing.T, db *testdb.DB, topics []string)) {
	for name, topics := range ways {
		testdb.ForEach(t, []testdb.Engine{testdb.Default()}, sentence+", "+name, func(t *testing.T, db *testdb.DB) { test(t, db, topics) })
	}
}

// https://github.com/dotnetcore/CAP/issues/1251
func TestAPublishersUnknownError(t *testing.T) {
	t.Parallel()

	const soon = 500 * time.Millisecond

	forEachWay(t, publishing, "keeps the order", func(t *testing.T, db *testdb.DB, topics []string) {
		p := startProducer(t, db, 30*time.Second, topics)

		for _, id := range []string{"1", "2"} {
			p.outlet.refuses.Store(true)
			require.Equal(t, "acked during the error", p.isAcked(id), false)
			p.outlet.refuses.Store(false)
			require.Equal(t, "acked afterwards", p.isAcked(id), true)
		}

		require.Equal(t, "outputs", p.outlet.arrived(), p.outputsOf("1", "2"))
		fixture.DeletePublished(t, p.Inbox)
		p.Log.RequireWarnings(t)
	})

	forEachWay(t, publishing, "gets its whole time again", func(t *testing.T, db *testdb.DB, topics []string) {
		p := startProducer(t, db, time.Millisecond, topics)

		for _, id := range running.Numbered("%d", 5) {
			p.outlet.refuses.Store(true)
			require.Equal(t, "acked during the error", p.isAcked(id), false)
			p.outlet.refuses.Store(false)
			require.Equal(t, "acked afterwards", p.isAcked(id), true)
		}
	})

	forEachWay(t, publishing, "stalls the handler once if it lasts", func(t *testing.T, db *testdb.DB, topics []string) {
		p := startProducer(t, db, soon, topics)
		p.outlet.refuses.Store(true)

		for nacks := 1; !p.isAcked("1"); nacks++ {
			require.Equal(t, "at most 12 nacks", nacks <= 12, true)
		}

		require.Equal(t, "the next event is acked", p.isAcked("2"), true)
		require.Eventually(t, "both acks are logged", func() bool { return p.Log.Count("saw the ack") == 2 })

		p.outlet.refuses.Store(false)
		require.Eventually(t, "the messages are resent", func() bool {
			return slices.Contains(p.outlet.arrived(), "published 1") && slices.Contains(p.outlet.arrived(), "published 2")
		})
	})

	forEachWay(t, publishing, "loses nothing at a delivery limit", func(t *testing.T, db *testdb.DB, topics []string) {
		p := startProducer(t, db, soon, topics)

		p.outlet.refuses.Store(true)
		p.isAcked("1")
		p.outlet.refuses.Store(false)
		p.awaitOutputs("1")
	})

	forEachWay(t, everyWay, "is never acked if the publisher is closed", func(t *testing.T, db *testdb.DB, topics []string) {
		p := startProducer(t, db, time.Millisecond, topics)
		require.OK(t, p.events.Close())

		for range 5 {
			require.Equal(t, "acked", p.isAcked("1"), false)
		}
	})
}

func TestACancelledDeliveryThatCommits(t *testing.T) {
	t.Parallel()

	for name, batching := range map[string]inbox.Option{"alone": inbox.WithBatching(1), "with batching": inbox.WithBatching(8)} {
		forEachWay(t, everyWay, "leaves its outputs to the next instance, "+name, func(t *testing.T, db *testdb.DB, topics []string) {
			old, next := startProducer(t, db, time.Hour, topics, batching), startProducer(t, db, time.Hour, topics)

			old.commitCancelled("1")
			require.Equal(t, "the redelivery is acked", next.isAcked("1"), true)
			require.OK(t, old.Router.Close())

			require.Equal(t, "outputs of the old instance", old.outlet.arrived(), nil)
			require.Equal(t, "outputs of the next instance", next.outlet.arrived(), next.outputsOf("1"))
			require.Eventually(t, "nothing stays saved", func() bool { return db.Count(t, "inbox_outputs") == 0 })
			old.Log.RequireWarnings(t)
		})
	}

	forEachWay(t, everyWay, "needs no redelivery", func(t *testing.T, db *testdb.DB, topics []string) {
		old := startProducer(t, db, time.Hour, topics)
		old.commitCancelled("1")
		require.OK(t, old.Router.Close())

		startProducer(t, db, 300*time.Millisecond, topics).awaitOutputs("1")
	})

	forEachWay(t, everyWay, "publishes if it keeps returning with its context", func(t *testing.T, db *testdb.DB, topics []string) {
		p := startProducer(t, db, time.Hour, topics)
		cancelled := p.commitCancelled("1")

		require.Eventually(t, "it is acked", func() bool { return isAcked(cancelled, t, p.orders, "1") })
		p.awaitOutputs("1")
	})
}

// named has the name that a router gives to another subscriber.
type named struct {
	running.Broker

	name string
}

func (n named) String() string { return n.name }

func TestAWebRequestIsNotNackedForItsOutputs(t *testing.T) {
	t.Parallel()

	p, requests := startProducer(t, testdb.Open(t, testdb.Default()), time.Hour, everyWay["published"]), running.NewBroker()
	p.Router.AddHandler("webhooks", "/orders", named{requests, "http.Subscriber"}, "returned", p.events, p.handle)
	require.OK(t, p.Router.RunHandlers(t.Context()))

	ctx, hangUp := context.WithCancel(t.Context())
	defer hangUp()

	require.Equal(t, "acked after a hang-up", isAcked(context.WithValue(ctx, cancelKey{}, hangUp), t, requests, "1"), true)
	require.Equal(t, "outputs", p.outlet.arrived(), p.outputsOf("1"))

	p.outlet.refuses.Store(true)
	require.Equal(t, "acked during an error", isAcked(t.Context(), t, requests, "2"), true)
}
