package kafka

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/brokers/internal/health"
	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
	"github.com/watermill-inbox/inbox/brokers/internal/wait"
)

// consumer is the state of one Subscribe call.
type consumer struct {
	*Subscriber
	topic        string
	subscription *prefetch.Subscription
	fields       watermill.LogFields
	values       context.Context // provides the values of messages' contexts

	keyPartitions keyPartitions

	health     *health.Subscription
	errorKinds errorKinds
	refusal    atomic.Pointer[error] // the latest denial of access, which sarama keeps retrying; fetchState reports it
	lastStamp  topicStamp            // the previous session's stamp; only the goroutine of run uses it
}

// minDistance is the smallest [prefetch.Options].Distance, whatever the prefetch. The distance is how many records a
// partition may get ahead of its oldest unfinished record, and so how many a crash can redeliver. An inbox skips this
// many duplicates in seconds.
const minDistance = 1 << 14

func (s *Subscriber) newConsumer(ctx context.Context, topic string, fields watermill.LogFields) *consumer {
	return &consumer{
		Subscriber: s,
		topic:      topic,
		fields:     fields,
		values:     context.WithoutCancel(ctx),
		subscription: prefetch.New(prefetch.Options{
			Prefetch:       s.settings.Prefetch,
			Distance:       max(minDistance, 4*s.settings.Prefetch),
			OrderingKey:    s.settings.OrderingKey,
			Serial:         s.settings.Negotiate(ctx),
			Resend:         true,
			NackPause:      s.config.NackResendSleep,
			UnmarshalPause: s.config.ReconnectRetrySleep,
			Logger:         s.logger,
			Fields:         fields,
		}),
	}
}

// run consumes until the Subscribe ends, with a new client whenever the consumer group fails.
func (c *consumer) run(ctx context.Context, client sarama.Client) {
	c.consume(ctx, client)

	for wait.Sleep(ctx, c.config.ReconnectRetrySleep) { // NoSleep is negative, so it causes no pause
		if client := c.connect(ctx); client != nil {
			c.consume(ctx, client)
		}
	}
}

// connect returns a new client, or nil if that fails or the Subscribe ends before. sarama takes minutes to give up a
// host that has vanished, so connect does not wait for it once the Subscribe has ended.
func (c *consumer) connect(ctx context.Context) sarama.Client {
	connected := make(chan sarama.Client)

	go func() {
		client, err := newClient(c.config.Brokers, c.config.OverwriteSaramaConfig)
		if err != nil {
			c.logLoss("Cannot reconnect", err)
		}

		select {
		case connected <- client:
		case <-ctx.Done():
			if err == nil {
				_ = client.Close()
			}
		}
	}()

	select {
	case client := <-connected:
		return client
	case <-ctx.Done():
		return nil
	}
}

// consume joins the consumer group, and runs one session after another until something fails or the Subscribe ends.
func (c *consumer) consume(ctx context.Context, client sarama.Client) {
	group, err := sarama.NewConsumerGroupFromClient(c.config.ConsumerGroup, tolerant{client})
	if err != nil {
		c.logLoss("Cannot create consumer group", errors.Join(err, client.Close()))

		return
	}

	var background sync.WaitGroup

	background.Go(func() {
		for err := range group.Errors() {
			c.logClientError(err)
		}
	})

	defer func() {
		if err := errors.Join(group.Close(), client.Close()); err != nil {
			c.logger.Info("Consumer group closed with error", c.withError(err))
		}

		background.Wait()
	}()

	for ctx.Err() == nil {
		err := c.runSession(ctx, client, group, &background)

		// sarama gives up joining with ErrRebalanceInProgress if other members interrupt it a few times in a row, as in
		// a deployment. That is no outage, so join again.
		if err == nil || errors.Is(err, sarama.ErrRebalanceInProgress) {
			continue
		}

		if errors.Is(err, sarama.ErrInconsistentGroupProtocol) {
			err = fmt.Errorf("SubscriberConfig.OverwriteSaramaConfig.Consumer.Group.Rebalance.GroupStrategies has no "+
				"strategy that the other members of the group support: %w", err)
		}

		if !isAny(err, context.Canceled, errRecreated) {
			c.logLoss("Group consume error", err)
		}

		return
	}
}

// runSession joins the group, and consumes until the session ends.
func (c *consumer) runSession(
	ctx context.Context, client sarama.Client, group sarama.ConsumerGroup, background *sync.WaitGroup,
) error {
	sessionCtx, endSession := context.WithCancel(ctx)
	defer endSession()

	var handler sarama.ConsumerGroupHandler = &assignment{
		consumer: c, subscribed: ctx, client: client, group: group, endSession: endSession, background: background,
	}
	if c.config.Tracer != nil {
		handler = c.config.Tracer.WrapConsumerGroupHandler(handler)
	}

	return group.Consume(sessionCtx, []string{c.topic}, revocationWatcher{handler, c.logClientError})
}

// handlerTimeout is how long running handlers have when a partition is revoked or the Subscribe ends. It is half of the
// shorter of two timeouts: how long the group waits for this member, and how long a joining member waits for the
// group's answer. The rest is for noticing the rebalance and committing offsets.
func (c *consumer) handlerTimeout() time.Duration {
	config := c.config.OverwriteSaramaConfig

	return min(config.Net.ReadTimeout, config.Consumer.Group.Rebalance.Timeout) / 2
}
