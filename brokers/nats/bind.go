package nats

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/nats-io/nats.go"
)

// subscribe starts the deliveries to consumer.receive. It subscribes as Watermill's subscriber does, except that
// messages are acked manually.
//
// A preset binds to target, or stands by while another subscriber has that consumer to itself (see turn.go and
// term.go). Other subscribers select their consumer by their configuration, and target may be nil.
func (c *consumer) subscribe(target *nats.ConsumerInfo) error {
	subject, binding, err := c.bindConsumer(target)
	if err != nil {
		return err
	}

	if c.isPreset() {
		c.trackTakeover(target)

		handled, err := c.awaitTurn(target)
		if handled {
			return err
		}
	}

	if c.isExclusive() {
		if err := c.accept(target); err != nil {
			return err
		}

		return c.contend(target)
	}

	return c.subscribeThroughClient(subject, binding)
}

// bindConsumer returns the subject and queue group, and the option that selects the server's consumer.
func (c *consumer) bindConsumer(target *nats.ConsumerInfo) (*wmnats.SubjectDetail, nats.SubOpt, error) {
	if c.isPreset() {
		return c.bindPreset(target), nats.Bind(target.Stream, target.Name), nil
	}

	if c.config.JetStream.ShouldAutoProvision() {
		if err := c.SubscribeInitialize(c.topic); err != nil {
			return nil, nil, err
		}
	}

	// A durable consumer that the server has lost is created again with the settings that it had, which may differ from
	// SubscribeOptions; the watcher asks for that with a nil target. The other members notice the new DeliverSubject.
	if config := c.accepted.Config; config.Durable != "" && target == nil {
		config.DeliverSubject = c.conn.NewInbox()
		_, _ = c.js.AddConsumer(c.accepted.Stream, &config) // if this fails, QueueSubscribe reports the problem
	}

	subject := c.config.SubjectCalculator(c.config.QueueGroupPrefix, c.topic)

	if durable := c.config.JetStream.CalculateDurableName(subject.Primary); durable != "" {
		return subject, nats.Durable(durable), nil
	}

	return subject, nats.BindStream(""), nil // the stream is found by its subject
}

// bindPreset records the consumer's state before the server sends messages, and returns its subject and queue group.
func (c *consumer) bindPreset(target *nats.ConsumerInfo) *wmnats.SubjectDetail {
	c.bound = target

	c.mu.Lock()
	c.position = position{}
	c.position.observe(target)
	c.mu.Unlock()

	subject := &wmnats.SubjectDetail{Primary: c.topic, QueueGroup: target.Config.DeliverGroup}
	// For a consumer that was taken over, the client demands the consumer's own filter as the subject.
	if target.Name != c.consumerName(c.topic) {
		subject.Primary = cmp.Or(target.Config.FilterSubject, c.topic)
	}

	return subject
}

// subscribeThroughClient lets the JetStream client subscribe to the consumer that binding selects, and then accepts
// that consumer.
func (c *consumer) subscribeThroughClient(subject *wmnats.SubjectDetail, binding nats.SubOpt) error {
	opts := append(slices.Clone(c.config.JetStream.SubscribeOptions), binding, nats.ManualAck())

	sub, err := c.js.QueueSubscribe(subject.Primary, subject.QueueGroup, c.receive, opts...)
	if err != nil {
		return fmt.Errorf("cannot subscribe to %q: %w", c.topic, err)
	}

	c.sub = sub

	// Remove the client's limits, because MaxAckPending already limits the messages. The client would drop messages
	// beyond its own limit, and later messages of a key would go first.
	if err := sub.SetPendingLimits(-1, -1); err != nil {
		return fmt.Errorf("cannot subscribe to %q: %w", subject.Primary, err)
	}

	info, err := sub.ConsumerInfo()
	if err != nil {
		return fmt.Errorf("cannot look up the consumer of %q: %w", subject.Primary, err)
	}

	denial := denialOf(c.conn, sub.Subject) // if the server denies the subscription, it says so before it answers
	if denial != nil && !info.PushBound {
		return fmt.Errorf("cannot subscribe to the deliver subject of consumer %q: %w", info.Name, denial)
	}

	if err := c.accept(info); err != nil {
		// This also deletes a newly created consumer, so that it can be created with other settings.
		_ = sub.Unsubscribe()

		return err
	}

	return nil
}

// accept remembers the server's consumer and its settings, unless checkConsumer refuses it. It sets reportInterval to a
// third of the shortest deadline for acks.
func (c *consumer) accept(info *nats.ConsumerInfo) error {
	if err := c.checkConsumer(info); err != nil {
		return err
	}

	config := info.Config

	deadline := c.config.AckWaitTimeout
	for _, wait := range append(slices.Clone(config.BackOff), config.AckWait) {
		if wait > 0 {
			deadline = min(deadline, wait)
		}
	}

	c.mu.Lock() // messages may be arriving already
	c.backOff = config.BackOff
	c.ackWait = config.AckWait

	c.shared = nil
	if c.canShare(config) {
		c.shared = info
	}
	c.mu.Unlock()

	c.reportInterval.Store(int64(max(deadline/3, time.Millisecond)))
	c.accepted = *info

	return nil
}

// checkConsumer returns an error for a consumer that would lose or withhold messages.
func (c *consumer) checkConsumer(info *nats.ConsumerInfo) error {
	config := info.Config

	if config.AckPolicy != nats.AckExplicitPolicy {
		return fmt.Errorf("consumer %q has AckPolicy %s: it must be explicit, since messages are acked one by one",
			info.Name, config.AckPolicy)
	}

	// This also refuses -1 (no limit), with which the messages might not fit into memory.
	if most := config.MaxAckPending; most < c.settings.Prefetch {
		return fmt.Errorf("consumer %q has MaxAckPending %d: it needs a limit of at least WithPrefetch(%d)",
			info.Name, most, c.settings.Prefetch)
	}

	return nil
}

// hasAccepted reports whether accept has succeeded at least once.
func (c *consumer) hasAccepted() bool { return c.reportInterval.Load() > 0 }
