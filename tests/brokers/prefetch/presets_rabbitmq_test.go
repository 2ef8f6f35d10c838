package prefetch_test

import (
	"sync"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// declareQueue declares the consumer's queue as another application would, and returns the channel that it used.
func (p *preset) declareQueue(t *testing.T, consumer string, arguments amqp091.Table) *amqp091.Channel {
	t.Helper()

	_, channel := clients.AMQP(t, p.URL)
	require.OK(t, channel.ExchangeDeclare(p.topic, "fanout", true, false, false, false, nil))

	queue, err := channel.QueueDeclare(p.topic+"_"+consumer+"-"+p.topic, true, false, false, false, arguments)
	require.OK(t, err)
	require.OK(t, channel.QueueBind(queue.Name, "", p.topic, false, nil))

	return channel
}

func TestRabbitMQPresetPublisherReportsEveryMessageThatIsNotStored(t *testing.T) {
	t.Parallel()

	const publishers, each = 8, 10

	p := directPreset(t, "rabbitmq")
	p.declareQueue(t, "billing", amqp091.Table{"x-max-length": publishers * each, "x-overflow": "reject-publish"})
	pub := p.Publisher(t)

	var publishing sync.WaitGroup

	for range publishers {
		publishing.Go(func() {
			for range each {
				require.ErrorIs(t, pub.Publish(p.topic+"-unbound", keyedMessages("a", "b")...), amqp.ErrNoQueue)
				require.OK(t, pub.Publish(p.topic, keyedMessages("m")...))
			}
		})
	}

	publishing.Wait()
	require.ErrorNames(t, pub.Publish(p.topic, keyedMessages("one too many")...), "queue is full")
}

func TestRabbitMQPresetReadsForeignMessagesFromAnExistingQueue(t *testing.T) {
	t.Parallel()

	p := directPreset(t, "rabbitmq")
	foreign := amqp091.Publishing{MessageId: "foreign", Headers: amqp091.Table{"attempt": 1}}
	require.OK(t, p.declareQueue(t, "classic", nil).Publish(p.topic, "", false, false, foreign))
	clients.RequireNext(t, messagesOf(t, p.subscriber(t, "classic"), p.topic), "foreign")
}
