package foreign_test

import (
	"testing"

	"cloud.google.com/go/pubsub/v2"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-aws/sqs"
	"github.com/ThreeDotsLabs/watermill-googlecloud/v2/pkg/googlecloud"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// Google Pub/Sub and Amazon SQS do not run on a test's machine. These tests unmarshal what their servers deliver with
// Watermill's packages, and pass it to the service.

func TestGooglePubSubMessagesOfOtherProducersAreEventsWithTheIdsOfTheServer(t *testing.T) {
	t.Parallel()

	delivered := func(id, body string, attributes map[string]string) *message.Message {
		t.Helper()

		msg, err := googlecloud.DefaultMarshalerUnmarshaler{}.Unmarshal(
			&pubsub.Message{ID: id, Data: []byte(body), Attributes: attributes})
		require.OK(t, err)

		return msg
	}

	s := newRecordingConsumer(t, googleEventID)
	s.receive(t,
		delivered("9001", "a", nil),
		delivered("9002", "b", nil),
		delivered("9001", "a", nil), // delivered again
		delivered("9003", "c", map[string]string{"ce-id": "order-7-paid"}),
		delivered("9004", "c", map[string]string{"ce-id": "order-7-paid"}), // published again
		delivered("9005", "d", map[string]string{googlecloud.UUIDHeaderKey: "of Watermill"}),
		delivered("9006", "d", map[string]string{googlecloud.UUIDHeaderKey: "of Watermill"}),
	)
	s.await(t, 4, 3)
	s.db.RequireOnce(t, "a", "b", "c", "d")
}

func TestSQSMessagesOfOtherProducersAreEventsWithTheIdsOfTheServer(t *testing.T) {
	t.Parallel()

	delivered := func(id, body string, attributes map[string]string) *message.Message {
		t.Helper()

		received := types.Message{MessageId: &id, Body: &body, MessageAttributes: map[string]types.MessageAttributeValue{}}
		for name, value := range attributes {
			received.MessageAttributes[name] = types.MessageAttributeValue{DataType: aws.String("String"), StringValue: &value}
		}

		msg, err := sqs.DefaultMarshalerUnmarshaler{}.Unmarshal(&received)
		require.OK(t, err)

		return msg
	}

	s := newRecordingConsumer(t, nil)
	s.receive(t,
		delivered("9001", "a", nil),
		delivered("9002", "b", nil),
		delivered("9001", "a", nil), // delivered again
		delivered("9003", "c", map[string]string{"event_id": "order-7-paid"}),
		delivered("9004", "c", map[string]string{"event_id": "order-7-paid"}), // published again
	)
	s.await(t, 3, 2)
	s.db.RequireOnce(t, "a", "b", "c")
}

// receive starts the service with a subscriber that delivers these messages.
func (s *recordingConsumer) receive(t *testing.T, messages ...*message.Message) {
	t.Helper()

	on := &topic{name: "orders"}
	on.subscriber = func(_ string, log watermill.LoggerAdapter) (message.Subscriber, error) {
		broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, log)

		return broker, broker.Publish(on.name, messages...)
	}
	s.start(t, on, "billing")
}
