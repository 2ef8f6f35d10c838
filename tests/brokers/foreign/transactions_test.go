package foreign_test

import (
	"testing"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// A producer that aborts a transaction sends its events again, with the same ids and possibly other contents. If the
// aborted ones were handled, the committed ones would be duplicates.
func TestKafkaEventOfAnAbortedTransactionDoesNotReplaceTheCommittedOne(t *testing.T) {
	t.Parallel()

	addr := servers.Addr(t, "kafka")

	prefetching := func(opts ...kafka.SubscriberOption) func(string, watermill.LoggerAdapter) (message.Subscriber, error) {
		return func(group string, log watermill.LoggerAdapter) (message.Subscriber, error) {
			return kafka.NewSubscriber(kafkaConfig(addr, group), log, opts...)
		}
	}

	for name, test := range map[string]struct {
		subscriber func(string, watermill.LoggerAdapter) (message.Subscriber, error)
		charged    string
		duplicates int64
	}{
		"Watermill's subscriber as documented": {func(group string, log watermill.LoggerAdapter) (message.Subscriber, error) {
			return newKafkaSubscriber(addr, group, log)
		}, "20", 0},
		"the prefetching one by default":           {prefetching(), "20", 0},
		"the prefetching one, if told to read all": {prefetching(kafka.WithReadUncommitted()), "10", 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			on := openKafka(t)
			on.subscriber = test.subscriber

			producer := newKafkaProducer(t, func(c *sarama.Config) {
				c.Producer.Transaction.ID = on.name
				c.Producer.Idempotent = true
				c.Producer.RequiredAcks = sarama.WaitForAll
				c.Net.MaxOpenRequests = 1
			})

			charge := func(amount string, end func() error) {
				t.Helper()

				require.OK(t, producer.BeginTxn())

				_, _, err := producer.SendMessage(&sarama.ProducerMessage{
					Topic: on.name, Key: sarama.StringEncoder("order-7"), Value: sarama.StringEncoder(amount),
					Headers: []sarama.RecordHeader{{Key: []byte("event_id"), Value: []byte("1")}},
				})
				require.OK(t, err)

				require.OK(t, end())
			}

			charge("10", producer.AbortTxn)
			charge("20", producer.CommitTxn)

			s := newRecordingConsumer(t, on.eventID)
			s.start(t, on, "billing"+on.name)
			s.await(t, 1, test.duplicates)
			s.db.RequireOnce(t, test.charged)
		})
	}
}
