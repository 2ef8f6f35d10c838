package amqp

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
)

const (
	deliveryLimitArg = "x-delivery-limit"
	// unreachableLimit replaces RabbitMQ 4's default of 20 deliveries, after which a quorum queue drops a message. Only
	// RabbitMQ 4 understands -1 as "no limit".
	unreachableLimit = math.MaxInt32
	// maxNameLength is AMQP's limit for the names of queues and exchanges, in bytes.
	maxNameLength = 255
)

// NewDurableSubscriber connects to url (amqp:// or amqps://) and returns a subscriber that needs no further
// configuration. Give each handler its own consumer name. Instances of a service use the same name, and share the messages.
//
// Subscribe declares the fanout exchange TOPIC and the quorum queue TOPIC_CONSUMER, with a delivery limit that is never
// reached. With [WithOrderingKey], the queue has a single active consumer, so that the order holds across instances. An
// existing classic queue of that name, as Watermill's NewDurablePubSubConfig declares it, is used as it is. A queue or
// exchange with other properties is an error: use [NewSubscriber] for a topology of your own. A second subscription to a
// topic is an error too, because the two would split the messages.
//
// The subscriber keeps 16 messages in flight ([WithPrefetch]), reads messages from any producer ([Marshaler]),
// reconnects without limit, and logs errors to slog.Default ([WithLogger]).
func NewDurableSubscriber(url, consumer string, opts ...SubscriberOption) (*Subscriber, error) {
	durable, err := preset.NewConsumer(consumer)
	if err := errors.Join(err, validateURL(url)); err != nil {
		return nil, fmt.Errorf("amqp: %w", err)
	}

	config := wmamqp.NewDurablePubSubConfig(url, wmamqp.GenerateQueueNameTopicNameWithSuffix(consumer))
	config.Marshaler = Marshaler{}
	config.Consume.Qos.PrefetchCount = preset.Prefetch
	config.Queue.Arguments = amqp.Table{amqp.QueueTypeArg: amqp.QueueTypeQuorum, deliveryLimitArg: unreachableLimit}

	s, err := NewSubscriber(config, preset.Logger(), opts...)
	if err != nil {
		return nil, err
	}

	s.durable = durable
	s.config.TopologyBuilder = &durableTopology{connection: s.connection}

	if s.settings.OrderingKey != nil {
		s.config.Queue.Arguments[amqp.SingleActiveConsumerArg] = true
	}

	return s, nil
}

// validateURL does not wrap the parser's error, which would show the password.
func validateURL(url string) error {
	if _, err := amqp.ParseURI(url); err != nil {
		return errors.New("the URL must have the form amqp[s]://user:password@host:port/vhost")
	}

	return nil
}

func validateName(kind, name string) error {
	if name == "" || len(name) > maxNameLength {
		return fmt.Errorf("the %s name %q must have 1 to %d bytes", kind, name, maxNameLength)
	}

	return nil
}

// durableTopology declares the preset's quorum queue, or accepts an existing classic queue, which has no delivery limit.
type durableTopology struct {
	wmamqp.DefaultTopologyBuilder
	connection *connection
}

func (t *durableTopology) BuildTopology(
	channel *amqp.Channel, params wmamqp.BuildTopologyParams, config wmamqp.Config, logger watermill.LoggerAdapter,
) error {
	if err := errors.Join(validateName("topic", params.Topic), validateName("queue", params.QueueName)); err != nil {
		return err
	}

	trial, err := t.connection.channel(context.Background()) // a refused declaration closes its channel
	if err != nil {
		return err
	}

	quorumErr := t.DefaultTopologyBuilder.BuildTopology(trial, params, config, logger)
	_ = trial.Close()

	if !isMismatch(quorumErr) {
		return quorumErr
	}

	config.Queue.Arguments = maps.Clone(config.Queue.Arguments)
	config.Queue.Arguments[amqp.QueueTypeArg] = amqp.QueueTypeClassic
	delete(config.Queue.Arguments, deliveryLimitArg)

	if err := t.DefaultTopologyBuilder.BuildTopology(channel, params, config, logger); !isMismatch(err) {
		return err
	}

	return fmt.Errorf("queue %q or exchange %q exists with other properties; use NewSubscriber with a matching configuration: %w",
		params.QueueName, params.ExchangeName, quorumErr)
}

func isMismatch(err error) bool {
	var refusal *amqp.Error

	return errors.As(err, &refusal) && refusal.Code == amqp.PreconditionFailed
}
