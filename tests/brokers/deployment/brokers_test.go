package deployment

import (
	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// brokers has the names of the servers. This file is the only code that depends on them.
var brokers = []string{"rabbitmq", "kafka", "nats"}

// route says where the events go.
type route struct {
	Broker, URL, Topic string
	Unkeyed            bool // the service has no ordering key
}

func (r route) newPublisher() (message.Publisher, error) {
	switch r.Broker {
	case "rabbitmq":
		return amqp.NewDurablePublisher(r.URL, amqp.WithOrderingKey(accountOf))
	case "kafka":
		return kafka.NewDurablePublisher(r.URL, ifKeyed[kafka.ClientOption](r, kafka.WithOrderingKey(accountOf))...)
	default:
		return nats.NewDurablePublisher(r.URL, nats.WithOrderingKey(accountOf))
	}
}

// newSubscriber uses the topic as the consumer name, because a Kafka group spans topics.
func (r route) newSubscriber() (message.Subscriber, error) {
	switch r.Broker {
	case "rabbitmq":
		return amqp.NewDurableSubscriber(r.URL, r.Topic, append(ifKeyed(r, amqp.WithOrderingKey(accountOf)), amqp.WithPrefetch(16))...)
	case "kafka":
		opts := append(ifKeyed(r, kafka.WithOrderingKey(accountOf)), kafka.WithClientConfig(r.dialOnlyURL), kafka.WithPrefetch(16))

		return kafka.NewDurableSubscriber(r.URL, r.Topic, opts...)
	default:
		return nats.NewDurableSubscriber(r.URL, r.Topic, append(ifKeyed(r, nats.WithOrderingKey(accountOf)), nats.WithPrefetch(16))...)
	}
}

func ifKeyed[Option any](r route, key Option) []Option {
	if r.Unkeyed {
		return nil
	}

	return []Option{key}
}

// dialOnlyURL keeps a Kafka client on the trial's wire. Otherwise it would connect to the address that the broker advertises.
func (r route) dialOnlyURL(config *sarama.Config) {
	config.Net.Proxy.Enable, config.Net.Proxy.Dialer = true, wire.Dialer(r.URL)
}
