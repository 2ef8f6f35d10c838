package nats

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
)

var errClosing = errors.New("nats: the subscriber is closing")

const (
	// defaultNakDelay is used without NakDelay. It is the same as in Watermill's Kafka subscriber.
	defaultNakDelay = 100 * time.Millisecond
	// closeStay is how long a subscription waits at its end for handlers that are about to finish. For each ack the server
	// sends another message, and what is on its way when the subscription ends comes again only after AckWait.
	closeStay = time.Second
	// returnDelay is how long a message that was returned at the end waits for its next delivery.
	returnDelay = 100 * time.Millisecond
	// redeliveryTimeout is how long an ordering key waits for a message that is overdue. After that, another member probably has it.
	redeliveryTimeout = 5 * time.Second
	// reviveInterval is how often a subscription without messages checks whether its consumer still exists.
	reviveInterval = 5 * time.Second
	// flushTimeout limits how long Close waits for the server to receive the last acks.
	flushTimeout = 5 * time.Second
)

// consumer is one Subscribe, with one subscription to the server. The server sends up to MaxAckPending messages, whether or
// not the window has room. Those that have to wait are in the backlog, and are reported as in progress.
type consumer struct {
	*Subscriber
	topic        string
	subscription *prefetch.Subscription
	source       *prefetch.Source
	fields       watermill.LogFields
	values       context.Context // provides the values of messages' contexts

	sub      *nats.Subscription // nil if subscribing failed
	accepted nats.ConsumerInfo  // the server's consumer, when it was last accepted

	arrived chan struct{} // signals that a message was added to the backlog
	drained chan struct{} // closed at the end

	mu             sync.Mutex                  // guards what follows
	backOff        []time.Duration             // of the server's consumer
	reportInterval time.Duration               // of messages in progress; 0 as long as no consumer was accepted
	lost           map[*nats.Subscription]bool // those to consumers that the server has lost
	held           map[uint64]*nats.Msg        // what is unfinished here, by its sequence in the stream
	backlog        []*prefetch.Entry           // what the window has no room for yet
	ended          bool
}

func (s *Subscriber) newConsumer(ctx context.Context, topic string) (*consumer, error) {
	c := &consumer{
		Subscriber: s,
		topic:      topic,
		values:     context.WithoutCancel(ctx),
		fields:     watermill.LogFields{"topic": topic},
		arrived:    make(chan struct{}, 1),
		drained:    make(chan struct{}),
		lost:       make(map[*nats.Subscription]bool),
		held:       make(map[uint64]*nats.Msg),
	}

	c.subscription = prefetch.New(prefetch.Options{
		Prefetch:          s.settings.Prefetch,
		OrderingKey:       s.settings.OrderingKey,
		RedeliveryTimeout: redeliveryTimeout,
		Logger:            s.logger,
		Fields:            c.fields,
	})
	c.source = c.subscription.Open(prefetch.SourceOptions{})[0]

	if err := c.subscribe(); err != nil {
		c.abandon()

		return nil, err
	}

	return c, nil
}

// subscribe subscribes to the consumer as Watermill's subscriber does, except that messages are acked manually.
func (c *consumer) subscribe() error {
	if c.config.JetStream.ShouldAutoProvision() {
		if err := c.SubscribeInitialize(c.topic); err != nil {
			return err
		}
	}

	// A durable consumer that the server has lost is created again with the settings that it had, which may be others than those
	// in SubscribeOptions. The other members notice it by the new DeliverSubject.
	if config := c.accepted.Config; config.Durable != "" {
		config.DeliverSubject = c.conn.NewInbox()
		_, _ = c.js.AddConsumer(c.accepted.Stream, &config) // QueueSubscribe tells what is wrong
	}

	subject := c.config.SubjectCalculator(c.config.QueueGroupPrefix, c.topic)

	group, binding, err := c.bindConsumer(subject)
	if err != nil {
		return err
	}

	opts := append(slices.Clone(c.config.JetStream.SubscribeOptions), binding, nats.ManualAck())

	sub, err := c.js.QueueSubscribe(subject.Primary, group, c.receive, opts...)
	if err != nil {
		return fmt.Errorf("cannot subscribe to %q: %w", subject.Primary, c.withRefusal(err))
	}

	c.sub = sub

	// MaxAckPending is the limit. The client would drop what is beyond its own, and later messages of a key would go first.
	if err := sub.SetPendingLimits(-1, -1); err != nil {
		return fmt.Errorf("cannot subscribe to %q: %w", subject.Primary, err)
	}

	info, err := sub.ConsumerInfo()
	if err != nil {
		return fmt.Errorf("cannot look up the consumer of %q: %w", subject.Primary, c.withRefusal(err))
	}

	if err := c.accept(info); err != nil {
		_ = sub.Unsubscribe() // which deletes a consumer that was only made now, so that it can be made with other settings

		return err
	}

	return nil
}

// bindConsumer returns the queue group, and the option that selects the server's consumer.
func (c *consumer) bindConsumer(subject *wmnats.SubjectDetail) (group string, binding nats.SubOpt, err error) {
	if c.durable != nil {
		info, err := c.ensureConsumer(c.topic)
		if err != nil {
			return "", nil, c.withRefusal(err)
		}

		return info.Config.DeliverGroup, nats.Bind(info.Stream, info.Name), nil
	}

	if durable := c.config.JetStream.CalculateDurableName(subject.Primary); durable != "" {
		return subject.QueueGroup, nats.Durable(durable), nil
	}

	return subject.QueueGroup, nats.BindStream(""), nil // the stream is found by its subject
}

// withRefusal adds the server's last answer about permissions. Without it, the client's error only says that a request
// got no answer.
func (s *Subscriber) withRefusal(err error) error {
	if last := s.conn.LastError(); errors.Is(last, nats.ErrPermissionViolation) {
		return fmt.Errorf("%w: %w", err, last)
	}

	return err
}

// accept remembers the server's consumer, or returns an error for one that would lose or withhold messages. It also finds out the
// deadline for acks.
func (c *consumer) accept(info *nats.ConsumerInfo) error {
	config := info.Config

	if config.AckPolicy != nats.AckExplicitPolicy {
		return fmt.Errorf("consumer %q has AckPolicy %s: it must be explicit, since messages are acked one by one",
			info.Name, config.AckPolicy)
	}

	if most := config.MaxAckPending; most < c.settings.Prefetch { // -1 is no limit: more could arrive than fits into memory
		return fmt.Errorf("consumer %q has MaxAckPending %d: it needs a limit of at least WithPrefetch(%d)",
			info.Name, most, c.settings.Prefetch)
	}

	deadline := c.config.AckWaitTimeout
	for _, wait := range append(slices.Clone(config.BackOff), config.AckWait) {
		if wait > 0 {
			deadline = min(deadline, wait)
		}
	}

	c.mu.Lock() // messages may be arriving already
	c.backOff = config.BackOff
	c.reportInterval = max(deadline/3, time.Millisecond)
	c.mu.Unlock()

	c.accepted = *info

	return nil
}
