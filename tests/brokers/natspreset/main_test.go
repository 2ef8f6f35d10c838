// Package natspreset_test tests the NATS presets on a server with a history: existing consumers, users with few
// permissions, and operators who delete or edit streams and consumers.
package natspreset_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func TestMain(m *testing.M) {
	running.SetParallel(64) // the tests mostly wait for a subscription's next check
	leaks.Verify(m)
}

var oneKey = nats.WithOrderingKey(func(*message.Message) string { return "all" })

// scene is a test's stream and topic, with an operator's connection to their server.
type scene struct {
	t                  *testing.T
	url, stream, topic string
	conn               *natsgo.Conn
	js                 natsgo.JetStreamContext
}

// newScene uses the shared server. The stream does not exist yet.
func newScene(t *testing.T) *scene {
	t.Helper()

	return sceneOn(t, servers.Addr(t, "nats"))
}

// withStream is newScene for a stream that exists.
func withStream(t *testing.T, config natsgo.StreamConfig) *scene {
	t.Helper()

	s := newScene(t)
	s.addStream(config)

	return s
}

func sceneOn(t *testing.T, url string) *scene {
	t.Helper()

	conn, js := clients.NATS(t, url, natsgo.MaxReconnects(-1))

	stream := "ORDERS_" + watermill.NewShortUUID()

	return &scene{t: t, url: url, stream: stream, topic: stream + ".placed", conn: conn, js: js}
}

// addStream creates the stream. By default, it stores only the topic.
func (s *scene) addStream(config natsgo.StreamConfig) {
	s.t.Helper()

	config.Name = s.stream
	if config.Subjects == nil {
		config.Subjects = []string{s.topic}
	}

	_, err := s.js.AddStream(&config)
	require.OK(s.t, err)
}

func (s *scene) createConsumer(config natsgo.ConsumerConfig) {
	s.t.Helper()

	_, err := s.js.AddConsumer(s.stream, &config)
	require.OK(s.t, err)
}

// addConsumer creates a durable push consumer with a deliver group.
func (s *scene) addConsumer(name, filter string) {
	s.t.Helper()

	s.createConsumer(natsgo.ConsumerConfig{
		Durable: name, DeliverGroup: name, DeliverSubject: "deliver." + s.stream, FilterSubject: filter, AckPolicy: natsgo.AckExplicitPolicy,
	})
}

// presetConsumer is the name of the consumer that the preset creates.
func (s *scene) presetConsumer() string { return "billing_" + strings.ReplaceAll(s.topic, ".", "~2E") }

func (s *scene) consumer(name string) *natsgo.ConsumerInfo {
	s.t.Helper()

	info, err := s.js.ConsumerInfo(s.stream, name)
	require.OK(s.t, err)

	return info
}

func (s *scene) awaitAcks(consumer string) {
	s.t.Helper()
	require.Eventually(s.t, "the server has all acks", func() bool { return s.consumer(consumer).NumAckPending == 0 })
}

func (s *scene) publish(ids ...string) {
	s.t.Helper()

	for _, id := range ids {
		_, err := s.js.Publish(s.topic, nil, natsgo.MsgId(id))
		require.OK(s.t, err)
	}
}

func (s *scene) publisher(url string) *nats.Publisher {
	s.t.Helper()

	pub, err := nats.NewDurablePublisher(url)
	running.CloseLater(s.t, pub, err)

	return pub
}

// presetSubscriber is a preset subscriber for the consumer "billing".
type presetSubscriber struct {
	*nats.Subscriber
	t        *testing.T
	logger   *watermill.CaptureLoggerAdapter
	messages <-chan *message.Message
}

func (s *scene) newPresetSubscriber(url string, opts ...nats.SubscriberOption) *presetSubscriber {
	s.t.Helper()

	logger := watermill.NewCaptureLogger()
	opts = append([]nats.SubscriberOption{nats.WithPrefetch(16)}, opts...)
	sub, err := nats.NewDurableSubscriber(url, "billing", append(opts, nats.WithLogger(logger))...)
	require.OK(s.t, err)

	v := &presetSubscriber{Subscriber: sub, t: s.t, logger: logger}

	s.t.Cleanup(func() {
		require.OK(s.t, sub.Close())

		if s.t.Failed() {
			s.t.Logf("errors: %q\ninfos: %q", v.lines(watermill.ErrorLogLevel), v.lines(watermill.InfoLogLevel))
		}
	})

	return v
}

func (s *scene) start(opts ...nats.SubscriberOption) *presetSubscriber {
	s.t.Helper()

	return s.newPresetSubscriber(s.url, opts...).subscribe(s.topic)
}

func (v *presetSubscriber) subscribe(topic string) *presetSubscriber {
	v.t.Helper()

	v.messages = clients.Subscribe(v.t, v, topic)

	return v
}

// handle acks these messages, and fails the test if another message comes first.
func (v *presetSubscriber) handle(ids ...string) {
	v.t.Helper()
	clients.RequireNext(v.t, v.messages, ids...)
}

func (v *presetSubscriber) lines(level watermill.LogLevel) (lines []string) {
	for _, line := range v.logger.Captured()[level] {
		lines = append(lines, fmt.Sprint(line.Msg, ": ", line.Err, " ", line.Fields))
	}

	return lines
}

func (v *presetSubscriber) awaitLog(level watermill.LogLevel, text string) {
	v.t.Helper()
	require.Eventually(v.t, "the log has "+text, func() bool {
		return slices.ContainsFunc(v.lines(level), func(line string) bool { return strings.Contains(line, text) })
	})
}

func (v *presetSubscriber) requireNoErrors() {
	v.t.Helper()
	require.Equal(v.t, "logged errors", v.lines(watermill.ErrorLogLevel), nil)
}
