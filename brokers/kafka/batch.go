package kafka

import (
	"github.com/IBM/sarama"
)

// isBatchRefusal reports whether Kafka has refused a whole batch for its size, or for one of its records. Kafka has
// then stored none of the records. Unlike Java's producer, sarama does not split such a batch, so Publisher.Publish
// sends each record again through a client from withoutBatching.
func isBatchRefusal(err error) bool {
	return isAny(err, sarama.ErrMessageSizeTooLarge, sarama.ErrMessageSetSizeTooLarge, sarama.ErrInvalidRecord)
}

// withoutBatching returns a client with the same connections, whose producers send each record at once and alone.
func withoutBatching(client sarama.Client) sarama.Client {
	config := *client.Config()
	flush := &config.Producer.Flush
	flush.Bytes = 0
	flush.Messages = 0
	flush.Frequency = 0
	flush.MaxMessages = 1

	return reconfigured{client, &config}
}

// reconfigured is a client that reports another configuration to the producers that are made from it.
type reconfigured struct {
	sarama.Client
	config *sarama.Config
}

func (r reconfigured) Config() *sarama.Config { return r.config }
