package modes_test

import (
	"errors"
	"slices"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// world is what stays when a service is deployed again: its database, and the subscriber of its invoices.
type world struct {
	*testdb.DB
	invoices  *gochannel.GoChannel
	published func() []*message.Message
	runs      runs
}

func newWorld(t *testing.T, db *testdb.DB) *world {
	t.Helper()

	w := &world{DB: db, invoices: gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})}
	t.Cleanup(func() { require.OK(t, w.invoices.Close()) })
	w.published = running.Collect(t, w.invoices, invoices)

	return w
}

// deployment is a running service, with its own in-memory Pub/Sub, which redelivers nacked messages at once.
type deployment struct {
	*serviceSetup
	broker *gochannel.GoChannel
	acks   *acks
	router *message.Router
}

// deploy starts a service with the handler byTx, after applying the changes.
func (w *world) deploy(t *testing.T, m mode, changes ...func(s *serviceSetup)) *deployment {
	t.Helper()

	d := &deployment{broker: gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})}
	d.acks = &acks{Subscriber: d.broker}
	d.serviceSetup = &serviceSetup{
		DB: w.DB, mode: m, sub: d.acks, pub: w.invoices, topic: orders, publishTo: invoices, handlerName: billing,
		handle: byTx(w.DB),
	}

	for _, change := range changes {
		change(d.serviceSetup)
	}

	d.handle = w.runs.counting(d.handle)

	router, err := d.serviceSetup.router()
	require.OK(t, err)

	d.router = router
	running.Run(t, router)

	return d
}

// stop closes the router, which cancels the contexts of messages at once. The broker loses the messages in flight.
func (d *deployment) stop(t *testing.T) {
	t.Helper()
	require.OK(t, d.router.Close())
}

// deliver publishes events, and returns when they were acked, however many deliveries that takes.
func (d *deployment) deliver(t *testing.T, ids ...string) {
	t.Helper()
	require.Await(t, "the acks", d.send(t, ids...))
}

// send publishes events without waiting. done is closed when all were acked, or the test ends.
func (d *deployment) send(t *testing.T, ids ...string) (done chan struct{}) {
	t.Helper()

	messages := newOrders(ids)
	require.OK(t, d.broker.Publish(d.topic, messages...))

	done = make(chan struct{})

	go func() {
		defer close(done)

		for _, msg := range messages {
			select {
			case <-d.acks.of(msg.UUID):
			case <-t.Context().Done():
				return
			}
		}
	}()

	return done
}

// handling makes the service use another handler.
func handling(h message.HandlerFunc) func(*serviceSetup) {
	return func(s *serviceSetup) { s.handle = h }
}

func with(opts ...inbox.Option) func(*serviceSetup) {
	return func(s *serviceSetup) { s.options = append(s.options, opts...) }
}

func withSubscriber(opts ...inbox.SubscriberOption) func(*serviceSetup) {
	return func(s *serviceSetup) { s.subscriber = append(s.subscriber, opts...) }
}

var errBrokerAway = errors.New("the broker is away")

// notPublishing makes publishing fail, as if the service had died before it published anything.
func notPublishing(s *serviceSetup) { s.pub = running.Failing(errBrokerAway) }

// runs counts the calls of handlers for each event.
type runs struct {
	mu     sync.Mutex
	counts map[string]int
}

func (r *runs) counting(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		ev, _ := inbox.EventFromContext(msg.Context())

		r.mu.Lock()
		if r.counts == nil {
			r.counts = make(map[string]int)
		}

		r.counts[ev.ID]++
		r.mu.Unlock()

		return h(msg)
	}
}

func (r *runs) of(id string) int {
	r.mu.Lock()
	defer r.mu.Unlock()

	return r.counts[id]
}

// notes returns the note in each event's effect.
func notes(t *testing.T, db *testdb.DB) map[string]string {
	t.Helper()

	notes := make(map[string]string)
	for _, row := range db.Rows(t, "SELECT event, note FROM "+db.Table("effects")) {
		notes[row[0]] = row[1]
	}

	return notes
}

// requirePublished fails unless exactly these events' invoices were published, each with the one UUID that is on
// record.
func (w *world) requirePublished(t *testing.T, ids ...string) {
	t.Helper()
	require.Eventually(t, "all invoices are published", func() bool { return len(w.uuids(t)) >= len(ids) })

	want := notes(t, w.DB)
	for id, uuids := range w.uuids(t) {
		if !slices.Contains(ids, id) {
			t.Errorf("unexpected invoice for %s", id)
		}

		require.Equal(t, "UUIDs of the invoice for "+id, uuids, []string{want[id]})
	}
}

// awaitDone waits until nothing is stored. Exactly these events must then have one effect and one invoice each.
func (w *world) awaitDone(t *testing.T, ids ...string) {
	t.Helper()
	w.AwaitEmptyQueue(t)
	w.requirePublished(t, ids...)
	w.AwaitOnce(t, ids...)
}

// uuids returns the UUIDs with which each event's invoice was published.
func (w *world) uuids(t *testing.T) map[string][]string {
	t.Helper()

	uuids := make(map[string][]string)

	for _, msg := range w.published() {
		id := msg.Metadata.Get("order")
		require.Equal(t, "payload", string(msg.Payload), "invoice for "+id)

		if !slices.Contains(uuids[id], msg.UUID) {
			uuids[id] = append(uuids[id], msg.UUID)
		}
	}

	return uuids
}

// stats returns the consumer's statistics.
func (d *deployment) stats(t *testing.T) (s inbox.ConsumerStats) {
	t.Helper()

	stats, err := d.inbox.Stats(t.Context())
	require.OK(t, err)

	for _, of := range stats.Consumers {
		if of.Consumer == billing {
			s = of
		}
	}

	s.OldestUnprocessed = 0

	return s
}
