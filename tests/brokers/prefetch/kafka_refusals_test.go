package prefetch_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestOnlyARecordThatKafkaRefusesAloneIsRefused(t *testing.T) {
	t.Parallel()

	const keys, perKey = 20, 4

	for name, tc := range map[string]struct {
		topic      map[string]string
		size       int
		refused    *message.Message
		cause      error
		idempotent bool
	}{
		"above the topic's limit": {
			map[string]string{"max.message.bytes": "256000"},
			100_000,
			message.NewMessage("large-0", make([]byte, 300_000)), sarama.ErrMessageSizeTooLarge, false,
		},
		"from an idempotent producer": {
			map[string]string{"max.message.bytes": "256000"},
			100_000,
			message.NewMessage("large-0", make([]byte, 300_000)), sarama.ErrMessageSizeTooLarge, true,
		},
		"without a key on a compacted topic": {
			map[string]string{"cleanup.policy": "compact", "min.compaction.lag.ms": "3600000"},
			10,
			message.NewMessage("-0", nil), sarama.ErrInvalidRecord, false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			tp := sharedTopic(t, 1, tc.topic)
			pub := tp.publisher(kafka.WithOrderingKey(keyOf), kafka.WithClientConfig(func(c *sarama.Config) {
				c.Producer.Flush.Frequency = 100 * time.Millisecond // so that concurrent records share a batch

				if tc.idempotent {
					c.Producer.Idempotent, c.Net.MaxOpenRequests = true, 1
				}
			}))

			var (
				publishing sync.WaitGroup
				failures   [keys]error
			)

			sent := map[string][]string{}

			for i := range keys {
				key := fmt.Sprint("customer", i)
				sent[key] = ids(key, perKey)

				var messages message.Messages
				for _, id := range sent[key] {
					messages = append(messages, message.NewMessage(id, make([]byte, tc.size)))
				}

				publishing.Go(func() { failures[i] = pub.Publish(tp.name, messages...) })
			}

			refusal := pub.Publish(tp.name, tc.refused)

			publishing.Wait()
			require.ErrorIs(t, refusal, tc.cause)
			require.OK(t, errors.Join(failures[:]...))

			_, messages := sole(t, tp)
			received := map[string][]string{}

			for range keys * perKey {
				msg := require.Await(t, "a message", messages)
				received[keyOf(msg)] = append(received[keyOf(msg)], msg.UUID)
				msg.Ack()
			}

			require.Equal(t, "messages by key", received, sent)
			tp.awaitCommitted(map[int32]int64{0: keys * perKey})
		})
	}
}
