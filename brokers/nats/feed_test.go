package nats

import (
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
)

func TestAMessageThatArrivesAfterTheEndIsReturned(t *testing.T) {
	t.Parallel()

	logger := watermill.NewCaptureLogger()
	subscription := prefetch.New(prefetch.Options{Prefetch: 1, Logger: logger})

	defer subscription.Close()

	c := &consumer{Subscriber: &Subscriber{logger: logger}, values: t.Context(), held: map[uint64]*nats.Msg{}}
	c.config.Unmarshaler = Unmarshaler{}
	c.source = subscription.Open(prefetch.SourceOptions{})[0]

	c.source.Drop(errClosing)
	c.returnBacklog()
	c.receive(&nats.Msg{}) // it has no connection, so its answer fails, and the log names that answer

	lines := logger.Captured()[watermill.InfoLogLevel]
	if len(lines) != 1 || !strings.HasPrefix(lines[0].Msg, "Cannot return message") {
		t.Errorf("the log has %v, want one attempt to return the message", lines)
	}
}
