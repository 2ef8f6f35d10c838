package instances_test

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// keptWhenHung is what a hung instance keeps: its window, and the message that waits for a place in it.
const keptWhenHung = defaultPrefetch + 1

// sharingCases has all known cases of the rule in brokers/nats/share.go. The limits leave room for a busy machine.
var sharingCases = []struct {
	name           string
	run            func(g *natsGroup)
	mostDeliveries int // 0 means no limit
}{
	{name: "one host has vanished", run: func(g *natsGroup) {
		g.start(quick)
		g.startAndVanish()
		g.publish("good", 1500)
		g.awaitAllBut(250) // half of the rest comes after each AckWait
	}},
	{name: "one instance has lost its database", run: func(g *natsGroup) {
		g.start(withoutDatabase(g.t))
		g.start(quick)
		g.publish("good", 1500)
		g.awaitAllBut(keptWhenHung)
	}},
	{name: "one instance hangs", run: func(g *natsGroup) {
		g.start(hung)
		g.start(quick)
		g.publish("good", 1500)
		g.awaitAllBut(keptWhenHung)
	}},
	{name: "one instance hangs with a backlog", run: func(g *natsGroup) {
		g.publish("good", 2500)
		g.start(hung)
		g.awaitFill()
		g.start(quick)
		g.awaitAllBut(keptWhenHung)
	}},
	{name: "one instance hangs on a consumer with the limit 192", run: func(g *natsGroup) {
		g.setLimit(192)
		g.start(hung)
		g.start(quick)
		g.publish("good", 600)
		g.awaitAllBut(keptWhenHung)
	}},
	{name: "one instance is slow", run: func(g *natsGroup) {
		sick := g.start(slow)
		g.start(quick)
		g.publishAtOnce(1500) // the slow instance rightly takes 8 events for each second of publishing
		g.awaitAllBut(0)
		requireAtMost(g.t, "events of the slow instance", int(sick.handled.Load()), 400)
	}},
	{name: "good events behind failing events", run: func(g *natsGroup) {
		g.publish("bad", 200)
		g.publish("good", 100)
		g.start(quick)
		g.awaitAllBut(200)
	}},
	{name: "good events behind failing events, once the limit 192 is raised", run: func(g *natsGroup) {
		g.setLimit(192)
		g.publish("bad", 200)
		g.publish("good", 100)
		g.start(quick)
		g.awaitFill()
		require.Equal(g.t, "events before the remedy", g.handled.Load(), 0)

		g.setLimit(1000)
		g.awaitAllBut(200)
	}},
	{name: "a second instance joins on an existing consumer", mostDeliveries: 2400, run: func(g *natsGroup) {
		g.setLimit(1000)
		g.publish("good", 800)
		first := g.start(takes(400 * time.Millisecond))
		g.awaitFill()
		g.start(takes(400 * time.Millisecond))
		g.awaitAllBut(0)
		g.t.Logf("the first instance has handled %d", first.handled.Load())
		requireAtMost(g.t, "events of the first instance", int(first.handled.Load()), 700)
	}},
	{name: "a lone instance", mostDeliveries: 2060, run: func(g *natsGroup) {
		g.publish("good", 2000)
		g.start(takes(80 * time.Millisecond))
		g.awaitAllBut(0)
	}},
	{name: "two equal instances", mostDeliveries: 2100, run: func(g *natsGroup) {
		g.startEqual(2, busy)
		g.publish("good", 1400)
		g.awaitAllBut(0)
	}},
	{name: "six equal instances", mostDeliveries: 3000, run: func(g *natsGroup) {
		g.startEqual(6, takes(500*time.Millisecond))
		g.publish("good", 2000)
		g.awaitAllBut(0)
	}},
	{name: "bursts", mostDeliveries: 3000, run: func(g *natsGroup) {
		g.startEqual(3, takes(100*time.Millisecond))

		for range 4 {
			g.publish("good", 500)
			g.awaitAllBut(0)
		}
	}},
	{name: "messages that the stream has removed", run: func(g *natsGroup) {
		g.publish("good", 80)
		g.start(takes(time.Second))
		g.awaitFill()
		require.OK(g.t, g.js.PurgeStream(g.topic))
		g.start(quick)
		g.awaitAllBut(0)
	}},
	{name: "a lone instance starts its messages in order", run: func(g *natsGroup) {
		g.publish("good", defaultPrefetch+4)
		gate := make(chan struct{})
		in := g.start(func(ctx context.Context, _ *message.Message) error {
			select {
			case <-gate:
			case <-ctx.Done():
			}

			return nil
		})

		for range 3 { // a new event arrives while the instance has returned its newest message
			g.publishDuringProbe()
		}

		close(gate)
		g.awaitAllBut(0)
		in.stop()
		require.Equal(g.t, "the order", in.started, goodEvents(g.published))
	}},
	{name: "a raised prefetch", run: func(g *natsGroup) {
		g.start(quick).stop()
		g.preset.Prefetch = 128
		instances := g.startEqual(3, hung)
		g.publish("good", 900)

		for _, in := range instances {
			require.Eventually(g.t, "a full window", func() bool { return int(in.received.Load()) == g.preset.Prefetch })
		}
	}},
	{name: "a keyed backlog of large messages", mostDeliveries: 400, run: func(g *natsGroup) {
		g.preset.Key = keyOf
		g.payload = make([]byte, 300_000)
		g.publish("good", 300)
		g.start(quick)
		g.awaitAllBut(0)
	}},
}

func TestSharingOnNATS(t *testing.T) {
	t.Parallel()

	for _, c := range sharingCases {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()

			g := newNATSGroup(t)
			defer g.logFigures(time.Now())

			c.run(g)

			if c.mostDeliveries > 0 {
				requireAtMost(t, "deliveries", int(g.consumer().Delivered.Consumer), c.mostDeliveries)
			}
		})
	}
}

// natsGroup is a group with an operator's connection.
type natsGroup struct {
	*group

	conn *natsgo.Conn
	js   natsgo.JetStreamContext
}

func newNATSGroup(t *testing.T) *natsGroup {
	t.Helper()

	g := newGroup(t, "nats")

	conn, js := clients.NATS(t, g.preset.URL)
	t.Cleanup(func() { require.OK(t, js.DeleteStream(g.topic)) })

	return &natsGroup{group: g, conn: conn, js: js}
}

func (g *natsGroup) consumer() *natsgo.ConsumerInfo {
	g.t.Helper()

	info, err := g.js.ConsumerInfo(g.topic, g.topic+"_"+g.topic)
	require.OK(g.t, err)

	return info
}

func (g *natsGroup) logFigures(start time.Time) {
	g.t.Logf("%d of %d events handled, %d deliveries, %.1f s",
		g.handled.Load(), g.published, g.consumer().Delivered.Consumer, time.Since(start).Seconds())
}

// setLimit creates the consumer if necessary, and edits its MaxAckPending.
func (g *natsGroup) setLimit(limit int) {
	g.t.Helper()

	subscriber, err := g.preset.NewSubscriber(g.topic)
	require.OK(g.t, err)
	require.OK(g.t, subscriber.SubscribeInitialize(g.topic))
	require.OK(g.t, subscriber.Close())

	config := g.consumer().Config
	config.MaxAckPending = limit
	_, err = g.js.UpdateConsumer(g.topic, &config)
	require.OK(g.t, err)
}

// awaitFill waits until the server has sent all that the limit allows.
func (g *natsGroup) awaitFill() {
	g.t.Helper()

	require.Eventually(g.t, "the server has sent the backlog", func() bool {
		info := g.consumer()

		return info.NumPending == 0 || info.NumAckPending == info.Config.MaxAckPending
	})
}

// publishAtOnce publishes good events without a round trip for each, which would take a minute on a busy machine.
func (g *natsGroup) publishAtOnce(count int) {
	g.t.Helper()

	for range count {
		g.published++
		msg := natsgo.NewMsg(g.topic)
		msg.Header.Set(wmnats.WatermillUUIDHdr, "good"+strconv.Itoa(g.published))
		_, err := g.js.PublishMsgAsync(msg)
		require.OK(g.t, err)
	}

	require.Await(g.t, "the server's acks", g.js.PublishAsyncComplete())
}

// publishDuringProbe publishes an event as soon as an instance returns a message, and waits for the delivery of both.
func (g *natsGroup) publishDuringProbe() {
	g.t.Helper()

	answers, err := g.conn.SubscribeSync("$JS.ACK." + g.topic + ".>")
	require.OK(g.t, err)

	for returned := false; !returned; {
		answer, err := answers.NextMsg(require.Patience)
		require.OK(g.t, err)

		returned = strings.HasPrefix(string(answer.Data), "-NAK")
	}

	require.OK(g.t, answers.Unsubscribe())

	before := g.consumer().Delivered.Consumer
	g.publish("good", 1)
	require.Eventually(g.t, "both deliveries", func() bool { return g.consumer().Delivered.Consumer >= before+2 })
}

// goodEvents returns the ids of the first events of the kind "good".
func goodEvents(count int) (ids []string) {
	for i := range count {
		ids = append(ids, "good"+strconv.Itoa(i+1))
	}

	return ids
}

func (g *natsGroup) startEqual(count int, handle handler) (instances []*instance) {
	for range count {
		instances = append(instances, g.start(handle))
	}

	return instances
}

// startAndVanish starts an instance whose connection stays open, but passes nothing on.
func (g *natsGroup) startAndVanish() {
	g.t.Helper()

	line, err := wire.New(strings.TrimPrefix(g.preset.URL, "nats://"))
	running.CloseLater(g.t, line, err)

	g.preset.URL = "nats://" + line.Addr()
	g.start(quick)
	line.Hush()
	g.t.Cleanup(line.Speak)
}

// withoutDatabase returns a handler behind an inbox that cannot reach its database.
func withoutDatabase(t *testing.T) handler {
	t.Helper()

	db, line := testdb.Open(t, testdb.PQ).ThroughWire(t)
	service := fixture.New(t, db, fixture.Consumer("billing"))
	t.Cleanup(line.Unplug())

	return func(ctx context.Context, msg *message.Message) error {
		held := message.NewMessageWithContext(ctx, msg.UUID, nil)

		return fixture.Handle(service.Inbox, held, func(context.Context) error { return nil })
	}
}
