package foreign_test

import (
	"testing"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// Debezium's outbox event router sends the event's id in the header "id" and the aggregate's id as key. After a restart,
// the connector publishes the events again whose position it had not stored.
func TestKafkaEventThatDebeziumPublishesAgainHasOneEffect(t *testing.T) {
	t.Parallel()

	on := openKafka(t)
	producer := newKafkaProducer(t, func(*sarama.Config) {})

	placed, paid, other := watermill.NewUUID(), watermill.NewUUID(), watermill.NewUUID()

	for _, event := range []struct{ id, order, payload string }{
		{placed, "order-7", "placed"},
		{paid, "order-7", "paid"},
		{other, "order-8", "placed too"},
		{placed, "order-7", "placed"}, // after the restart
		{paid, "order-7", "paid"},
	} {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{
			Topic: on.name, Key: sarama.StringEncoder(event.order), Value: sarama.StringEncoder(event.payload),
			Headers: []sarama.RecordHeader{{Key: []byte("id"), Value: []byte(event.id)}},
		})
		require.OK(t, err)
	}

	s := newRecordingConsumer(t, kafka.DebeziumEventID)
	s.start(t, on, "billing"+on.name)
	s.await(t, 3, 2)
	s.db.RequireOnce(t, "placed", "paid", "placed too")
}
