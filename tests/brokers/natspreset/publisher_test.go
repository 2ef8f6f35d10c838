package natspreset_test

import (
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// With a core NATS subscriber, the server does not report that nobody listens.
func TestThePublisherCreatesAStreamBesideACoreSubscriber(t *testing.T) {
	t.Parallel()

	s := newScene(t)
	_, err := s.conn.SubscribeSync(s.topic)
	require.OK(t, err)
	require.OK(t, s.conn.Flush())

	require.OK(t, s.publisher(s.url).Publish(s.topic, message.NewMessage("first", nil), message.NewMessage("second", nil)))
	s.start().handle("first", "second")
}

func TestThePublisherReportsLimitsAndKeepsWorking(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{MaxMsgs: 1, Discard: natsgo.DiscardNew, MaxMsgSize: 1000})

	pub := s.publisher(s.url)
	require.ErrorIs(t, pub.Publish(s.topic, message.NewMessage("huge", make([]byte, s.conn.MaxPayload()))), natsgo.ErrMaxPayload)
	require.ErrorNames(t, pub.Publish(s.topic, message.NewMessage("large", make([]byte, 1000))), "size exceeds")
	require.ErrorNames(t, pub.Publish(strings.Repeat("x", 5000), message.NewMessage("beyond max_control_line", nil)), "nats: ")

	require.OK(t, pub.Publish(s.topic, message.NewMessage("stored", nil)))
	require.ErrorNames(t, pub.Publish(s.topic, message.NewMessage("too many", nil)), "maximum messages")
}
