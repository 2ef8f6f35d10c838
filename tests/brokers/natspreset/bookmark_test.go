package natspreset_test

import (
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// startTakeover starts a preset beside another subscriber, which then leaves all messages to the preset.
func (s *scene) startTakeover() *presetSubscriber {
	s.t.Helper()

	subject := natsgo.NewInbox()
	old, err := s.conn.QueueSubscribeSync(subject, "billing")
	require.OK(s.t, err)
	s.declare(subject, "billing")

	v := s.start()
	require.OK(s.t, old.Unsubscribe())

	return v
}

func (s *scene) bookmark() *natsgo.ConsumerInfo {
	s.t.Helper()

	return s.consumer(s.presetConsumer() + "~bookmark")
}

func TestABookmarkKeepsThePositionOnDiskForAWeek(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{})
	s.startTakeover()

	config := s.bookmark().Config
	require.Equal(t, "MemoryStorage", config.MemoryStorage, false)
	require.Equal(t, "InactiveThreshold", config.InactiveThreshold, 7*24*time.Hour)
}

func TestABookmarkKeepsTheFirstUnhandledMessageOfAnInterestStream(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{Retention: natsgo.InterestPolicy})

	v := s.startTakeover()
	s.publish("handled", "unhandled")

	handled := require.Await(t, "the first message", v.messages)
	unhandled := require.Await(t, "the second message", v.messages)

	defer unhandled.Ack() // or Close would wait for it

	require.Eventually(t, "the bookmark has both messages", func() bool { return s.bookmark().Delivered.Stream == 2 })
	handled.Ack()
	require.Eventually(t, "the bookmark releases a message", func() bool { return s.bookmark().AckFloor.Stream > 0 })
	require.Equal(t, "messages that the bookmark holds", s.bookmark().NumAckPending, 1)
}
