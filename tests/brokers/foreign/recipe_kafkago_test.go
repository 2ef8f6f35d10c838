package foreign_test

import (
	"github.com/ThreeDotsLabs/watermill/message"
	kafkago "github.com/segmentio/kafka-go"
)

type writerPublisher struct{ writer *kafkago.Writer }

func (p writerPublisher) Publish(topic string, messages ...*message.Message) error {
	if len(messages) == 0 {
		return nil
	}

	records := make([]kafkago.Message, len(messages))
	for i, msg := range messages {
		headers := []kafkago.Header{{Key: "_watermill_message_uuid", Value: []byte(msg.UUID)}}
		for name, value := range msg.Metadata {
			headers = append(headers, kafkago.Header{Key: name, Value: []byte(value)})
		}

		records[i] = kafkago.Message{Topic: topic, Value: msg.Payload, Headers: headers}
		if key := msg.Metadata.Get("key"); key != "" {
			records[i].Key = []byte(key)
		}
	}

	return p.writer.WriteMessages(messages[0].Context(), records...)
}

// Close leaves the writer open. Close the writer after router.Run has returned.
func (writerPublisher) Close() error { return nil }
