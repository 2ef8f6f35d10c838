package conformance_test

import (
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// station is a router with an in-memory Pub/Sub, which redelivers nacked messages at once. Its Publish returns when all
// subscribers have acked.
type station struct {
	*message.Router
	pubsub *gochannel.GoChannel
}

func newStation(t testing.TB) *station {
	t.Helper()

	return newStationWith(t, gochannel.Config{})
}

func newStationWith(t testing.TB, config gochannel.Config) *station {
	t.Helper()

	router := running.NewRouter(t)

	config.BlockPublishUntilSubscriberAck = true

	return &station{router, gochannel.NewGoChannel(config, watermill.NopLogger{})}
}

var preservingContext = gochannel.Config{PreserveContext: true}

func (s *station) start(t testing.TB) {
	t.Helper()
	t.Cleanup(func() { require.OK(t, s.pubsub.Close()) })
	running.Run(t, s.Router)
}

// publish returns when all handlers of the topic have acked the message.
func (s *station) publish(t testing.TB, topic string, msg *message.Message) {
	t.Helper()
	running.Publish(t, s.pubsub, topic, msg)
}

// collect subscribes to a topic. arrived returns the messages received so far.
func (s *station) collect(t testing.TB, topic string) (arrived func() []*message.Message) {
	t.Helper()

	return running.Collect(t, s.pubsub, topic)
}

// flaky returns a publisher that fails a number of times before it publishes to the station.
func (s *station) flaky(failures int) message.Publisher {
	publisher := &running.Recorder{Before: s.pubsub.Publish}
	publisher.FailNext(failures, errors.New("broker is away"))

	return publisher
}
