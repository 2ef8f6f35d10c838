package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/internal/health"
	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
	"github.com/watermill-inbox/inbox/brokers/internal/preset"
	"github.com/watermill-inbox/inbox/brokers/internal/wait"
)

var errClosed = errors.New("kafka: the subscriber is closed")

// Subscriber is a Watermill subscriber that keeps many messages of each partition in flight, as described in the
// package documentation. It is safe for concurrent use.
type Subscriber struct {
	keyed

	config   wmkafka.SubscriberConfig
	settings settings
	logger   watermill.LoggerAdapter
	plain    *wmkafka.Subscriber // Watermill's subscriber, only for creating topics and reading their newest offsets
	lifetime *prefetch.Lifetime
	durable  *preset.Consumer // set by NewDurableSubscriber
	member   sync.Mutex       // locked by the Subscribe that uses Consumer.Group.InstanceId, if that is set

	monitor    health.Monitor
	hasStarted atomic.Bool // a Subscribe has succeeded
}

// keyed tells the inbox whether messages have ordering keys. The alias keeps the embedded field unexported.
type keyed = prefetch.Keyed

var (
	_ message.Subscriber           = (*Subscriber)(nil)
	_ message.SubscribeInitializer = (*Subscriber)(nil)
)

// NewSubscriber returns a subscriber that takes Watermill's configuration. All fields keep their meaning and defaults,
// except that only committed records are delivered (see [WithReadUncommitted]). It connects in Subscribe. A nil logger
// disables logging.
//
// It returns an error if Brokers or ConsumerGroup are missing, if sarama refuses OverwriteSaramaConfig, or if an option
// is invalid.
func NewSubscriber(
	config wmkafka.SubscriberConfig, logger watermill.LoggerAdapter, opts ...SubscriberOption,
) (*Subscriber, error) {
	set, err := prefetch.Configure(settings{isolation: sarama.ReadCommitted}, opts, SubscriberOption.apply)
	if err != nil {
		return nil, fmt.Errorf("kafka: %w", err)
	}

	set.Prefetch = cmp.Or(set.Prefetch, prefetch.DefaultPrefetch)
	logger = cmp.Or[watermill.LoggerAdapter](set.Logger, logger, watermill.NopLogger{})

	setDefaults(&config)

	client := *config.OverwriteSaramaConfig // a copy, since the caller may share its configuration
	config.OverwriteSaramaConfig = &client

	if err := configureClient(&client, set); err != nil {
		return nil, fmt.Errorf("kafka: %w", err)
	}

	if client.Version.IsAtLeast(sarama.V0_11_0_0) { // older protocol versions have no transactions
		client.Consumer.IsolationLevel = set.isolation
	}

	if err := validate(config); err != nil {
		return nil, fmt.Errorf("kafka: %w", err)
	}

	plain, err := wmkafka.NewSubscriber(config, logger)
	if err != nil {
		return nil, fmt.Errorf("kafka: SubscriberConfig: %w", err)
	}

	return &Subscriber{
		keyed:    true,
		config:   config,
		settings: set,
		logger:   logger.With(watermill.LogFields{"subscriber_uuid": watermill.NewShortUUID()}),
		plain:    plain,
		lifetime: prefetch.NewLifetime(),
	}, nil
}

// isPreset reports whether the subscriber comes from NewDurableSubscriber.
func (s *Subscriber) isPreset() bool { return s.durable != nil }

// setDefaults sets the defaults of Watermill's subscriber.
func setDefaults(config *wmkafka.SubscriberConfig) {
	config.OverwriteSaramaConfig = cmp.Or(config.OverwriteSaramaConfig, wmkafka.DefaultSaramaSubscriberConfig())
	config.NackResendSleep = cmp.Or(config.NackResendSleep, 100*time.Millisecond)
	config.ReconnectRetrySleep = cmp.Or(config.ReconnectRetrySleep, time.Second)
	config.Unmarshaler = cmp.Or[wmkafka.Unmarshaler](config.Unmarshaler, wmkafka.DefaultMarshaler{})

	if config.OTELEnabled && config.Tracer == nil { //nolint:staticcheck // deprecated, and still honoured
		config.Tracer = wmkafka.NewOTELSaramaTracer()
	}
}

func validate(config wmkafka.SubscriberConfig) error {
	if err := config.Validate(); err != nil {
		return fmt.Errorf("SubscriberConfig: %w", err)
	}

	if config.ConsumerGroup == "" {
		return errors.New("SubscriberConfig.ConsumerGroup is empty: " +
			"a prefetching subscriber needs a group to commit its offsets")
	}

	if err := config.OverwriteSaramaConfig.Validate(); err != nil {
		return fmt.Errorf("SubscriberConfig.OverwriteSaramaConfig: %w", err)
	}

	if !config.OverwriteSaramaConfig.Version.IsAtLeast(sarama.V0_10_2_0) {
		return fmt.Errorf("SubscriberConfig.OverwriteSaramaConfig.Version is %s: consumer groups need 0.10.2 or newer",
			config.OverwriteSaramaConfig.Version)
	}

	return nil
}

// Subscribe joins the consumer group for the topic, and returns the channel of its messages. When ctx ends or the
// subscriber is closed, it waits for running handlers, for a limited time, and then closes the channel.
//
// It returns an error if it cannot connect, if the topic or the group is invalid or access to it is denied, or if the
// group is not a consumer group. Later errors, such as GroupStrategies that the other members do not support, are
// logged and retried after ReconnectRetrySleep.
//
// Each subscription is a member of the group. A Consumer.Group.InstanceId identifies a single member, so with that
// setting a second concurrent subscription is an error.
func (s *Subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	if s.lifetime.Closed() {
		return nil, errClosed
	}

	return preset.Subscribe(ctx, topic, s.durable, s.Ready, s.startConsumer)
}

func (s *Subscriber) startConsumer(ctx context.Context, topic string) (<-chan *message.Message, error) {
	fields := watermill.LogFields{
		"provider":            "kafka",
		"topic":               topic,
		"consumer_group":      s.config.ConsumerGroup,
		"kafka_consumer_uuid": watermill.NewShortUUID(),
	}
	s.logger.Info("Subscribing to Kafka topic", fields)

	client, err := newClient(s.config.Brokers, s.config.OverwriteSaramaConfig)
	if err != nil {
		return nil, fmt.Errorf("kafka: cannot connect: %w", err)
	}

	if s.isPreset() {
		if err := ensureTopic(ctx, client, topic); err != nil {
			return nil, errors.Join(fmt.Errorf("kafka: %w", err), client.Close())
		}
	}

	if err := checkTopicAndGroup(client, topic, s.config.ConsumerGroup); err != nil {
		return nil, errors.Join(fmt.Errorf("kafka: %w", err), client.Close())
	}

	instanceID := s.config.OverwriteSaramaConfig.Consumer.Group.InstanceId

	isStaticMember := instanceID != ""
	if isStaticMember && !s.member.TryLock() {
		err := fmt.Errorf("kafka: SubscriberConfig.OverwriteSaramaConfig.Consumer.Group.InstanceId is %q, which "+
			"another Subscribe uses: give each subscription its own Subscriber and InstanceId", instanceID)

		return nil, errors.Join(err, client.Close())
	}

	c := s.newConsumer(ctx, topic, fields)
	c.health = s.monitor.Add(topic, s.logger, fields)
	s.hasStarted.Store(true)

	run := func(ctx context.Context) {
		context.AfterFunc(ctx, c.health.End) // report the end at once, even while handlers still run
		c.run(ctx, client)
		c.health.End()

		if isStaticMember { // unlock first: another Subscribe may follow as soon as the message channel is closed
			s.member.Unlock()
		}

		c.subscription.Close()
	}

	started := s.lifetime.Go(ctx, run)
	if !started {
		c.health.End()
		c.subscription.Close()

		return nil, errors.Join(errClosed, client.Close())
	}

	return c.subscription.Messages(), nil
}

// SubscribeInitialize creates the topic if it is missing, with InitializeTopicDetails from the configuration. A
// preset uses the cluster's defaults. An existing topic needs no permission to create topics.
func (s *Subscriber) SubscribeInitialize(topic string) error {
	return s.SubscribeInitializeWithContext(context.Background(), topic)
}

// SubscribeInitializeWithContext is SubscribeInitialize, but stops waiting for the topic when ctx ends.
func (s *Subscriber) SubscribeInitializeWithContext(ctx context.Context, topic string) error {
	if !s.isPreset() {
		if s.config.InitializeTopicDetails != nil &&
			topicExists(s.config.Brokers, s.config.OverwriteSaramaConfig, topic) {
			return nil
		}

		return s.plain.SubscribeInitializeWithContext(ctx, topic)
	}

	client, err := newClient(s.config.Brokers, s.config.OverwriteSaramaConfig)
	if err != nil {
		return fmt.Errorf("kafka: cannot connect: %w", err)
	}

	return preset.Wrap("kafka", errors.Join(ensureTopic(ctx, client, topic), client.Close()))
}

// Ready returns nil if every subscription can read its partitions. Use it in a readiness probe, with a deadline in ctx.
// It returns an error while a subscription cannot reach its group, while its topic is missing or forbidden, while one
// of its partitions has no leader, after the last subscription has ended, and after Close. A rebalance is not an error.
//
// Subscriptions check their topic every 5 s, and notice a frozen broker after Net.ReadTimeout. Before the first
// Subscribe, Ready connects to a broker.
func (s *Subscriber) Ready(ctx context.Context) error {
	if s.lifetime.Closed() {
		return errClosed
	}

	if s.hasStarted.Load() {
		return preset.Wrap("kafka", s.monitor.Err())
	}

	return wait.Answer(ctx, "kafka: no broker answers", s.ping)
}

func (s *Subscriber) ping() error {
	config := *s.config.OverwriteSaramaConfig
	config.Metadata.Full = true // makes the new client contact a broker at once
	config.Metadata.Retry.Max = 0

	client, err := newClient(s.config.Brokers, &config)
	if err != nil {
		return fmt.Errorf("kafka: cannot connect: %w", err)
	}

	return client.Close()
}

// PartitionOffset returns the newest offset of each partition.
func (s *Subscriber) PartitionOffset(topic string) (wmkafka.PartitionOffset, error) {
	return s.plain.PartitionOffset(topic)
}

// Close ends all subscriptions, as described in the package documentation, and waits for them.
func (s *Subscriber) Close() error {
	s.lifetime.Close()

	return nil
}
