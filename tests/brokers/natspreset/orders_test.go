package natspreset_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	wmjetstream "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/jetstream"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// oldVersion is a configuration of Watermill's own subscribers.
type oldVersion struct {
	durable, group string
	pull           wmjetstream.ResourceInitializer // selects pkg/jetstream
}

func (v oldVersion) isAnonymous() bool { return v.durable == "" && v.group == "" }

// An order lists what happens after the replica old1 has handled the first events: +x starts the instance x, -x stops it,
// and !x kills it. Events are published after each step. A comma waits until they are handled, and a space does not.
func TestATakeoverInAnyOrder(t *testing.T) {
	t.Parallel()

	versions := map[string]oldVersion{
		"durable and queue group": {durable: "billing", group: "billing"},
		"durable":                 {durable: "billing"},
		"queue group":             {group: "billing"},
		"ephemeral":               {},
		"jetstream grouped":       {group: "billing", pull: wmjetstream.GroupedConsumer("billing")},
		"jetstream ephemeral":     {pull: wmjetstream.EphemeralConsumer()},
	}

	all := func(oldVersion) bool { return true }
	named := func(v oldVersion) bool { return !v.isAnonymous() }
	pushed := func(v oldVersion) bool { return named(v) && v.pull == nil }
	shared := func(v oldVersion) bool { return v.group != "" }

	orders := []struct {
		steps   string
		applies func(oldVersion) bool
		lost    bool // no process can know the position
		loud    bool // no running instance knows the position
	}{
		{steps: "-old1 +new1", applies: all, lost: true},
		{steps: "+new1, -old1", applies: oldVersion.isAnonymous, lost: true},
		{steps: "!old1 +new1", applies: pushed},
		{steps: "+new1, !old1", applies: named},
		{steps: "+new1, -old1, -new1 +new2", applies: named},
		{steps: "+new1, -old1 +new2, -new1", applies: named},
		{steps: "+new1, +new2, -old1, -new1", applies: named},
		{steps: "+new1, -old1 -new1 +new2", applies: named, loud: true},
		{steps: "+new1, -new1 -old1 +new2", applies: named, loud: true},
		{steps: "+old2, +new1, -old1 +new2, -old2", applies: shared},
		{steps: "+old2, +new1, -old2, +new2, -old1", applies: shared},
		{steps: "+new1, -old1, -new1 +old2, +new2, -old2", applies: pushed},
		{steps: "-old1 +new1, +old2, +new2, -old2, -new1", applies: named, lost: true},
	}

	for name, version := range versions {
		for _, order := range orders {
			for _, keyed := range []bool{false, true} {
				if !order.applies(version) {
					continue
				}

				t.Run(fmt.Sprintf("%s/%s/keyed=%t", name, order.steps, keyed), func(t *testing.T) {
					t.Parallel()

					d := newDeployment(t, version, keyed)
					d.run("+old1, " + order.steps)

					if order.lost {
						d.started[0].awaitLog(watermill.InfoLogLevel, "receives all messages that the stream already holds")
					} else {
						require.Equal(t, "events that a new instance has repeated", d.repeated(isAny), nil)
					}

					require.Equal(t, "events that new instances have handled twice", d.repeated(isNew), nil)

					for _, v := range d.started {
						for _, line := range v.lines(watermill.ErrorLogLevel) {
							if !order.loud || !strings.Contains(line, "bookmark") {
								t.Errorf("a false alarm: %s", line)
							}
						}
					}
				})
			}
		}
	}
}

// deployment runs old and new instances of the service "billing".
type deployment struct {
	*scene
	version oldVersion
	keyed   bool

	instances map[string]instance // running
	started   []*presetSubscriber
	published []string

	mu       sync.Mutex
	handlers map[string][]string // the instances that have handled an event, by its id
}

type instance struct{ stop, kill func() }

func isNew(instance string) bool { return strings.HasPrefix(instance, "new") }
func isAny(string) bool          { return true }

func newDeployment(t *testing.T, version oldVersion, keyed bool) *deployment {
	t.Helper()

	s := newScene(t)
	s.topic = s.stream // pkg/jetstream demands it
	s.addStream(natsgo.StreamConfig{})

	return s.deploy(version, keyed)
}

func (s *scene) deploy(version oldVersion, keyed bool) *deployment {
	return &deployment{scene: s, version: version, keyed: keyed, instances: map[string]instance{}, handlers: map[string][]string{}}
}

func (d *deployment) run(steps string) {
	for phase := range strings.SplitSeq(steps, ",") {
		for i, step := range strings.Fields(phase) {
			if i > 0 && len(d.instances) == 0 {
				d.publishEvents()
			}

			d.take(step[0], step[1:])
		}

		d.publishEvents()
		d.settle()
	}
}

func (d *deployment) take(action byte, name string) {
	switch {
	case action == '+' && isNew(name):
		d.instances[name] = d.startNew(name)
	case action == '+':
		d.instances[name] = d.startOld(name)
	case action == '-':
		d.instances[name].stop()
		delete(d.instances, name)
	default:
		d.instances[name].kill()
		delete(d.instances, name)
	}
}

func (d *deployment) publishEvents() {
	for range 5 {
		id := fmt.Sprint("event-", len(d.published))
		d.published = append(d.published, id)
		d.publish(id)
	}
}

// settle waits until all events are handled and acked, and the new instances have looked up their consumer since.
func (d *deployment) settle() {
	require.Eventually(d.t, "all events are handled", func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()

		return len(d.handlers) == len(d.published)
	})

	require.Eventually(d.t, "all events are acked", func() bool {
		return !slices.ContainsFunc(d.consumers(), func(c *natsgo.ConsumerInfo) bool {
			return (c.PushBound || c.NumWaiting > 0) && (c.NumPending > 0 || c.NumAckPending > 0)
		})
	})

	if d.instances["old1"].stop != nil {
		d.awaitLookups()
	}
}

// awaitLookups waits for two lookups by each new instance: the second proves that the first was answered.
func (d *deployment) awaitLookups() {
	requests, err := d.conn.SubscribeSync("$JS.API.CONSUMER.INFO." + d.stream + ".*")
	require.OK(d.t, err)

	defer func() { require.OK(d.t, requests.Unsubscribe()) }()

	for name := range d.instances {
		for seen := 0; isNew(name) && seen < 2; {
			request, err := requests.NextMsg(require.Patience)
			require.OK(d.t, err)

			if strings.HasPrefix(request.Reply, d.inboxOf(name)) {
				seen++
			}
		}
	}
}

func (d *deployment) inboxOf(name string) string { return "_INBOX." + name }

func (d *deployment) consumers() (all []*natsgo.ConsumerInfo) {
	for info := range d.js.Consumers(d.stream) {
		if info != nil { // NATS 2.9 lists null for a consumer that it is deleting
			all = append(all, info)
		}
	}

	return all
}

// repeated returns the events that a new instance has handled after an instance that matches earlier.
func (d *deployment) repeated(earlier func(instance string) bool) (events []string) {
	d.mu.Lock()
	defer d.mu.Unlock()

	for _, id := range d.published {
		names := d.handlers[id]
		if first := slices.IndexFunc(names, earlier); first >= 0 && slices.ContainsFunc(names[first+1:], isNew) {
			events = append(events, fmt.Sprint(id, names))
		}
	}

	return events
}

// consume acks and records messages. It closes the returned channel when the subscription has ended.
func (d *deployment) consume(name string, messages <-chan *message.Message) <-chan struct{} {
	ended := make(chan struct{})

	go func() {
		defer close(ended)

		for msg := range messages {
			d.mu.Lock()
			d.handlers[msg.UUID] = append(d.handlers[msg.UUID], name)
			d.mu.Unlock()
			msg.Ack()
		}
	}()

	return ended
}

func (d *deployment) startNew(name string) instance {
	opts := []nats.SubscriberOption{nats.WithClientConfig(func(o *natsgo.Options) {
		o.InboxPrefix, o.Timeout = d.inboxOf(name), require.Patience
	})}
	if d.keyed {
		opts = append(opts, oneKey)
	}

	v := d.start(opts...)
	d.consume(name, v.messages)
	d.started = append(d.started, v)

	return instance{stop: func() { require.OK(d.t, v.Close()) }}
}

func (d *deployment) startOld(name string) instance {
	conn, _ := clients.NATS(d.t, d.url)

	ctx, cancel := context.WithCancel(d.t.Context())
	before := d.consumers()

	messages, err := d.newOldSubscriber(conn).Subscribe(ctx, d.topic)
	require.OK(d.t, err)

	ended := d.consume(name, messages)
	kill := func() {
		conn.Close()
		cancel()
	}

	created := slices.DeleteFunc(d.consumers(), func(c *natsgo.ConsumerInfo) bool { return containsConsumer(before, c) })

	return instance{kill: kill, stop: func() {
		cancel()
		require.Await(d.t, "the end of the old subscription", ended)
		require.OK(d.t, conn.Flush())

		if d.version.pull != nil { // the server deletes the consumer when no replica has pulled for 5 s
			conn.Close()

			if d.instances["old1"].stop != nil && d.instances["old2"].stop != nil {
				return
			}
		}

		require.Eventually(d.t, "the replica's consumer is deleted", func() bool {
			return len(created) == 0 || !containsConsumer(d.consumers(), created[0])
		})
	}}
}

func containsConsumer(all []*natsgo.ConsumerInfo, wanted *natsgo.ConsumerInfo) bool {
	return slices.ContainsFunc(all, func(c *natsgo.ConsumerInfo) bool { return c.Name == wanted.Name && c.Created.Equal(wanted.Created) })
}

func (d *deployment) newOldSubscriber(conn *natsgo.Conn) message.Subscriber {
	if d.version.pull != nil {
		sub, err := wmjetstream.NewSubscriber(wmjetstream.SubscriberConfig{
			Conn: conn, ResourceInitializer: d.version.pull, Unmarshaler: nats.JetStreamUnmarshaler{}, Logger: watermill.NopLogger{},
		})
		require.OK(d.t, err)

		return sub
	}

	sub, err := wmnats.NewSubscriberWithNatsConn(conn, wmnats.SubscriberSubscriptionConfig{
		QueueGroupPrefix: d.version.group, Unmarshaler: nats.Unmarshaler{}, JetStream: wmnats.JetStreamConfig{DurablePrefix: d.version.durable},
	}, nil)
	require.OK(d.t, err)

	return sub
}
