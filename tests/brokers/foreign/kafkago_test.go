package foreign_test

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	kafkago "github.com/segmentio/kafka-go"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The test follows docs/outputs.md. Each order fails once after it has published, and is delivered twice.
func TestKafkaGoBehindThePublisherAnnouncesEachCommitOnce(t *testing.T) {
	t.Parallel()

	addr, name, ids := servers.Addr(t, "kafka"), "workflows-"+watermill.NewULID(), running.Numbered("order-%d", 5)

	sub, err := newKafkaSubscriber(addr, name, watermill.NopLogger{})
	running.CloseLater(t, sub, err)
	require.OK(t, sub.SubscribeInitialize(name))

	transport := new(kafkago.Transport)
	writer := &kafkago.Writer{
		Addr: kafkago.TCP(addr), Transport: transport, Balancer: new(kafkago.Hash), RequiredAcks: kafkago.RequireAll, BatchTimeout: time.Millisecond,
	}

	t.Cleanup(transport.CloseIdleConnections)
	t.Cleanup(func() { require.OK(t, writer.Close()) })

	db := testdb.OpenWithEffects(t, testdb.PQ)
	db.SetDuration(t, "Publish", require.Patience) // a topic's first write can take longer than a duplicate waits for it

	s, orders := fixture.NewShop(t, db), running.NewBroker()

	workflows := fixture.NewPublisher(t, s.Inbox, "workflows", writerPublisher{writer})

	announcements, err := sub.Subscribe(t.Context(), name)
	require.OK(t, err)

	var failed sync.Map

	s.Start(t, orders, "orders", func(msg *message.Message) error {
		saved := message.NewMessageWithContext(msg.Context(), msg.UUID, []byte("saved"))
		saved.Metadata.Set("key", "ann")

		err := errors.Join(s.Write(msg.Context(), msg.UUID), workflows.Publish(name, saved))
		if _, again := failed.LoadOrStore(msg.UUID, true); !again {
			return errors.New("the first attempt fails")
		}

		return err
	})

	for _, id := range ids {
		orders.DeliverIDs(t, id, id)

		msg := require.Await(t, "the announcement", announcements)
		key, _ := wmkafka.MessageKeyFromCtx(msg.Context())
		require.Equal(t, "the announcement", []string{msg.UUID, string(key), string(msg.Payload)}, []string{id, "ann", "saved"})
		msg.Ack()
	}

	s.RequireOnce(t, ids...)
}
