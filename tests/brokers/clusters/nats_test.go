//go:build linux && clusters

package clusters_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// natsCluster has a service that consumes the topic "orders". Both of its clients start on the first node.
type natsCluster struct {
	nodes  []*servers.NATS
	conn   *natsgo.Conn // an operator's, to the last node
	js     natsgo.JetStreamContext
	sub    *nats.Subscriber
	logger *watermill.CaptureLoggerAdapter
	events *traffic
}

//nolint:paralleltest // one cluster and one fault at a time
func TestNATSCluster(t *testing.T) {
	c := startNATSCluster(t)

	t.Run("a deleted consumer resumes at its position", c.deleteConsumer)
	t.Run("a durable with several filters is adopted or refused", c.takeOver)
	t.Run("a takeover from Watermill logs no error", c.replaceWatermill)
	t.Run("a pause is logged", c.pauseConsumer)
	t.Run("the clients' node freezes", c.besideOrderedService(c.freezeFirstNode))
	t.Run("the stream's leader is killed", c.besideOrderedService(c.killLeader))

	if running.All() {
		t.Run("the nodes restart in turn", c.besideOrderedService(c.restartAll))
		t.Run("the quorum is lost", c.besideOrderedService(c.loseQuorum))
	}

	expected := regexp.MustCompile(`^The subscription|last acked position|paused$`)

	for _, line := range c.loggedErrors() {
		if !expected.MatchString(line) {
			t.Errorf("a false alarm: %s", line)
		}
	}
}

func startNATSCluster(t *testing.T) *natsCluster {
	t.Helper()

	c := &natsCluster{nodes: servers.NewNATSCluster(t.TempDir(), t.TempDir(), t.TempDir()), logger: watermill.NewCaptureLogger()}

	for _, n := range c.nodes {
		if !running.All() { // with the default, the other nodes route messages to a frozen node for up to 90 s
			n.Config = strings.Replace(n.Config, "cluster {", "cluster {\nping_interval: \"5s\"", 1)
		}
	}

	startNodes(t, c.nodes)

	conn, err := natsgo.Connect(c.nodes[2].Addr(), natsgo.MaxReconnects(-1))
	require.OK(t, err)
	t.Cleanup(conn.Close)

	c.conn = conn
	c.js, err = conn.JetStream(natsgo.MaxWait(2 * time.Second))
	require.OK(t, err)

	url, inOrder := c.addresses()

	c.sub, err = nats.NewDurableSubscriber(url, "billing", inOrder, nats.WithLogger(c.logger))
	require.OK(t, err)

	pub, err := nats.NewDurablePublisher(url, inOrder)
	require.OK(t, err)
	require.Eventually(t, "the cluster has formed", func() bool { return c.sub.SubscribeInitialize("orders") == nil })

	c.events = startTraffic(t, pub, c.sub, "orders")
	c.requireWorking(t)

	return c
}

// addresses returns the URL of all nodes, and the option with which a client starts on the first node.
func (c *natsCluster) addresses() (url string, inOrder nats.ClientOption) {
	return strings.Join([]string{c.nodes[0].Addr(), c.nodes[1].Addr(), c.nodes[2].Addr()}, ","),
		nats.WithClientConfig(func(o *natsgo.Options) { o.NoRandomize = true })
}

func (c *natsCluster) requireWorking(t *testing.T) {
	t.Helper()
	c.events.requireFlowing(t)
	clients.AwaitReady(t, c.sub)
}

// awaitLeaderOf returns the stream's leader once all replicas are current.
func (c *natsCluster) awaitLeaderOf(t *testing.T, stream string) (leader *servers.NATS) {
	t.Helper()

	require.Eventually(t, "all replicas are current", func() bool {
		info, err := c.js.StreamInfo(stream)
		if err != nil || info.Cluster.Leader == "" {
			return false
		}

		leader = c.nodes[slices.Index([]string{"n0", "n1", "n2"}, info.Cluster.Leader)]

		return len(info.Cluster.Replicas) == 2 && info.Cluster.Replicas[0].Current && info.Cluster.Replicas[1].Current
	})

	return leader
}

func (c *natsCluster) deleteConsumer(t *testing.T) {
	require.OK(t, c.js.DeleteConsumer("orders", "billing_orders"))
	c.requireWorking(t)

	info, err := c.js.ConsumerInfo("orders", "billing_orders")
	require.OK(t, err)
	require.Equal(t, "the new consumer starts after the first events", info.Config.OptStartSeq >= 10, true)
}

// takeOver is here because several filters need NATS 2.10, which the shared server may not be.
func (c *natsCluster) takeOver(t *testing.T) {
	_, err := c.js.AddStream(&natsgo.StreamConfig{Name: "PAYMENTS", Subjects: []string{"payments.made", "payments.refunded", "audit"}})
	require.OK(t, err)

	for _, id := range []string{"handled", "new"} {
		_, err := c.js.Publish("payments.made", nil, natsgo.MsgId(id))
		require.OK(t, err)
	}

	_, err = c.js.AddConsumer("PAYMENTS", &natsgo.ConsumerConfig{
		Durable: "ledger", DeliverGroup: "ledger", DeliverSubject: natsgo.NewInbox(), AckPolicy: natsgo.AckExplicitPolicy,
		FilterSubjects: []string{"payments.made", "payments.refunded"}, DeliverPolicy: natsgo.DeliverByStartSequencePolicy, OptStartSeq: 2,
	})
	require.OK(t, err)

	sub, err := nats.NewDurableSubscriber(c.nodes[2].Addr(), "ledger")
	running.CloseLater(t, sub, err)

	_, err = sub.Subscribe(t.Context(), "payments.made")
	require.ErrorNames(t, err, "payments.refunded", "start sequence 2")

	messages, err := sub.Subscribe(t.Context(), "payments.*")
	require.OK(t, err)

	msg := require.Await(t, "a message", messages)
	msg.Ack()
	require.Equal(t, "the first message", msg.UUID, "new")
}

func (c *natsCluster) pauseConsumer(t *testing.T) {
	pauseUntil := func(end time.Time) {
		_, err := c.conn.Request("$JS.API.CONSUMER.PAUSE.orders.billing_orders",
			fmt.Appendf(nil, `{"pause_until": %q}`, end.Format(time.RFC3339)), require.Patience)
		require.OK(t, err)
	}

	pauseUntil(time.Now().Add(time.Hour))
	require.Eventually(t, "the pause is logged", func() bool {
		return slices.ContainsFunc(c.loggedErrors(), func(line string) bool { return strings.Contains(line, "paused") })
	})
	pauseUntil(time.Time{})
	c.requireWorking(t)
}

func (c *natsCluster) loggedErrors() (lines []string) {
	for _, line := range c.logger.Captured()[watermill.ErrorLogLevel] {
		lines = append(lines, fmt.Sprint(line.Msg, ": ", line.Err))
	}

	return lines
}

func (c *natsCluster) freezeFirstNode(t *testing.T) {
	c.awaitLeaderOf(t, "orders")
	require.OK(t, c.nodes[0].Freeze())

	defer func() { require.OK(t, c.nodes[0].Thaw()) }()

	require.Eventually(t, "the subscriber is not ready", func() bool { return c.sub.Ready(t.Context()) != nil })

	// The subscription on the frozen node gets half of the messages until the other nodes drop that node. So events flow
	// again before all of them have arrived.
	before, begin := c.countArrivals(), time.Now()
	require.EventuallyWithin(t, resumeWithin, "events arrive again", func() bool { return c.countArrivals() >= before+10 })
	t.Logf("events arrived again after %s", time.Since(begin).Round(100*time.Millisecond))
	c.requireWorking(t)
}

func (c *natsCluster) countArrivals() int {
	c.events.mu.Lock()
	defer c.events.mu.Unlock()

	return len(c.events.received)
}

func (c *natsCluster) killLeader(t *testing.T) {
	leader := c.awaitLeaderOf(t, "orders")
	require.OK(t, leader.Kill())
	c.requireWorking(t)
	require.OK(t, leader.Start(t.Context()))
}

func (c *natsCluster) restartAll(t *testing.T) {
	for _, n := range c.nodes {
		c.awaitLeaderOf(t, "orders")
		require.OK(t, n.Stop(t.Context()))
		require.OK(t, n.Start(t.Context()))
		c.requireWorking(t)
	}
}

func (c *natsCluster) loseQuorum(t *testing.T) {
	c.awaitLeaderOf(t, "orders")

	for _, n := range c.nodes[:2] {
		require.OK(t, n.Kill())
	}

	clients.AwaitUnready(t, c.sub, "looking up consumer")

	for _, n := range c.nodes[:2] {
		require.OK(t, n.Start(t.Context()))
	}

	c.requireWorking(t)
}
