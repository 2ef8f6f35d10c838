package main

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

const duplicatesLegend = `
no reservation  a duplicate publishes whatever is still saved
reservation     a duplicate waits for the instance that has committed, as users have it

The instances compete for a backlog on RabbitMQ through Watermill's subscriber, and publish one message for each event. The backlog has
1,000 events per second of -duration.
`

// repetition is how a producer repeats its events: it sends every nth run of events twice in a row.
type repetition struct {
	name     string
	run, nth int
	aim      float64
}

var repetitions = []repetition{
	{name: "nothing", aim: 0.95},
	{name: "every tenth event", run: 1, nth: 10, aim: 0.5},
	{name: "every event", run: 1, nth: 1, aim: 0.5},
	{name: "every batch of 25", run: 25, nth: 1, aim: 0.5},
}

// backlog returns the ids of the producer's messages.
func (r repetition) backlog(events int) (ids []string) {
	for n := range events {
		ids = append(ids, strconv.Itoa(n))

		if r.run > 0 && (n+1)%(r.run*r.nth) == 0 {
			ids = slices.Concat(ids, ids[len(ids)-r.run:])
		}
	}

	return ids
}

// duplicates measures what it costs that a duplicate waits for the outputs of another instance.
func duplicates(ctx context.Context, b bench) error {
	if err := servers.Ensure(ctx, os.Stdout, "rabbitmq"); err != nil {
		return err
	}

	db, err := b.open(b.drivers[0])
	if err != nil {
		return err
	}
	defer db.Close()

	if _, err := newHandlers(ctx, db); err != nil { // creates the tables
		return err
	}

	return b.withBroker(ctx, "rabbitmq", func(addr string) error {
		route, err := rabbitMQRoute(addr, 1)
		if err != nil {
			return err
		}

		return firstOf(b.compareRepetitions(ctx, db, route), route.publisher.Close())
	})
}

func (b bench) compareRepetitions(ctx context.Context, db *sql.DB, route *brokerRoute) error {
	var aims strings.Builder

	events := int(1000 * b.duration.Seconds())

	for _, instances := range []int{2, 4} {
		for _, r := range repetitions {
			without := &competition{bench: b, route: route, instances: instances, events: events, ids: r.backlog(events)}
			with := &competition{bench: b, route: route, instances: instances, events: events, ids: without.ids, reserves: true}

			c := comparison{
				title: fmt.Sprintf("%d instances, the producer repeats %s", instances, r.name),
				reset: func(ctx context.Context) error {
					return execAll(ctx, db, `TRUNCATE bench.charges, bench.inbox, bench.inbox_outputs`)
				},
				variants: []variant{{name: "no reservation", run: without.run}, {name: "reservation", run: with.run, aim: r.aim}},
			}

			samples, err := b.compare(ctx, c)
			if err != nil {
				return err
			}

			fmt.Printf("  doubled outputs in the last round: %d without, %d with\n", without.doubled(), with.doubled())
			aims.WriteString(c.aims(samples))
		}
	}

	fmt.Printf("%s\n%s", duplicatesLegend, &aims)

	return nil
}

// competition is several instances of a service on one queue. It is also their publisher, which counts the outputs.
type competition struct {
	bench
	route *brokerRoute

	instances, events int
	ids               []string
	reserves          bool

	outputs, deliveries atomic.Int64
	drained             chan struct{}
}

func (c *competition) doubled() int { return int(c.outputs.Load()) - c.events }

func (c *competition) Publish(topic string, messages ...*message.Message) error {
	c.outputs.Add(int64(len(messages)))

	return c.route.publisher.Publish(topic, messages...)
}

func (*competition) Close() error { return nil }

func (c *competition) run(ctx context.Context, m *meter) (err error) {
	c.outputs.Store(0)
	c.deliveries.Store(0)
	c.drained = make(chan struct{})

	queue := fmt.Sprint("duplicates-", topics.Add(1))
	if err := c.fill(queue); err != nil {
		return err
	}

	begin := make(chan struct{})

	for range c.instances {
		stop, startErr := c.startInstance(ctx, queue, begin)
		if startErr != nil {
			return startErr
		}
		defer func() { err = firstOf(err, stop()) }()
	}

	err = m.start(ctx)

	close(begin)

	return firstOf(err, await(ctx, c.drained), m.stop(ctx, int64(c.events)))
}

func (c *competition) fill(queue string) error {
	messages := make([]*message.Message, len(c.ids))
	for i, id := range c.ids {
		messages[i] = message.NewMessage(id, []byte(payload))
	}

	return firstOf(c.route.initialize(queue), c.route.publisher.Publish(queue, messages...))
}

// startInstance runs a service with its own pool and inbox, whose first message waits for begin.
func (c *competition) startInstance(ctx context.Context, queue string, begin <-chan struct{}) (stop func() error, err error) {
	db, err := c.open(c.drivers[0])
	if err != nil {
		return nil, err
	}

	if !c.reserves {
		defer timing.Set(db, withoutReservation)()
	}

	ib, err := newInbox(db, inbox.WithoutWarnings("broadcast")) // most deliveries may be duplicates
	if err != nil {
		return nil, err
	}

	events, err := ib.Publisher("events", c)
	if err != nil {
		return nil, err
	}

	subscriber, err := c.route.plain(queue)
	if err != nil {
		return nil, err
	}

	handle := publishingHandler{sends: true}.on(ib, events, charge)
	router := message.NewDefaultRouter(watermill.NopLogger{})

	router.AddConsumerHandler(consumer, queue, subscriber, func(msg *message.Message) error {
		<-begin

		_, err := handle(msg)
		if err == nil && c.deliveries.Add(1) == int64(len(c.ids)) {
			close(c.drained)
		}

		return err
	})

	stopped := make(chan error, 1)
	go func() { stopped <- router.Run(context.WithoutCancel(ctx)) }()

	return func() error { return firstOf(router.Close(), <-stopped, events.Close(), db.Close()) }, await(ctx, router.Running())
}

// withoutReservation lets each reservation expire at once. It finds the duration by its name, because the
// benchmark also runs on releases that lack it.
func withoutReservation(d *timing.Durations) {
	if reservation := reflect.ValueOf(d).Elem().FieldByName("Reservation"); reservation.IsValid() {
		reservation.SetInt(0)
	}
}
