package stacks_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/pkg/amqp"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestThePublisherOfWatermillAMQPV1IsRefused(t *testing.T) {
	t.Parallel()

	pub, err := amqp.NewPublisher(amqp.NewDurableQueueConfig(servers.Addr(t, "rabbitmq")), watermill.NopLogger{})
	running.CloseLater(t, pub, err)

	_, err = fixture.New(t, testdb.Open(t, testdb.Default())).Inbox.Publisher("events", pub)
	require.ErrorNames(t, err, `publisher "events": `, "use watermill-amqp/v3", "unconfirmed-publisher")
}
