package amqp

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	amqp "github.com/rabbitmq/amqp091-go"
)

const (
	// publishChannels is the number of Publish calls that run at once.
	publishChannels = 64
	// confirmBatch is the number of messages that are sent before waiting for their confirmations.
	confirmBatch = 64
	// confirmTimeout bounds that wait. RabbitMQ stops reading from publishers during a memory or disk alarm.
	confirmTimeout = 30 * time.Second
)

// ErrNoQueue is returned by [Publisher.Publish] if no queue is bound to the topic, so that RabbitMQ kept no copy of the message.
var ErrNoQueue = errors.New("no queue is bound to the topic: start its consumer first, or call SubscribeInitialize for the consumer")

// Publisher is a Watermill publisher that succeeds only when a queue has stored the message. Watermill's own publisher
// also succeeds when RabbitMQ drops a message for lack of a queue. It is safe for concurrent use.
type Publisher struct {
	connection *connection
	idle       chan *publishChannel
}

var _ message.Publisher = (*Publisher)(nil)

// NewDurablePublisher connects to url (amqp:// or amqps://) and returns the publisher that matches
// [NewDurableSubscriber]. It sends persistent messages in Watermill's format to the fanout exchange TOPIC, which it
// declares. After a lost connection, the next Publish reconnects.
func NewDurablePublisher(url string, opts ...ClientOption) (*Publisher, error) {
	conn, err := newConnection(wmamqp.ConnectionConfig{AmqpURI: url}, opts, watermill.NopLogger{})
	if err := errors.Join(err, validateURL(url)); err != nil {
		return nil, fmt.Errorf("amqp: %w", err)
	}

	if _, err := conn.connect(context.Background()); err != nil {
		return nil, fmt.Errorf("amqp: %w", err)
	}

	p := &Publisher{connection: conn, idle: make(chan *publishChannel, publishChannels)}
	for range publishChannels {
		p.idle <- &publishChannel{}
	}

	return p, nil
}

// Publish sends the messages in order, and waits up to 30 s for each confirmation. It returns [ErrNoQueue] if the topic
// has no queue. After an error, some of the messages may have been published.
func (p *Publisher) Publish(topic string, messages ...*message.Message) error {
	if err := validateName("topic", topic); err != nil {
		return fmt.Errorf("amqp: %w", err)
	}

	for batch := range slices.Chunk(messages, confirmBatch) {
		if err := p.publishBatch(topic, batch); err != nil {
			return fmt.Errorf("amqp: publishing to %q: %w", topic, err)
		}
	}

	return nil
}

func (p *Publisher) publishBatch(topic string, batch []*message.Message) error {
	c := <-p.idle
	defer func() { p.idle <- c }()

	conn, err := p.connection.connect(context.Background())
	if errors.Is(err, errClosed) {
		return errors.New("the publisher is closed")
	}

	if err != nil {
		return err
	}

	// The client's calls have no timeouts. Only closing the connection interrupts them.
	watchdog := time.AfterFunc(confirmTimeout, func() { _ = conn.CloseDeadline(time.Now()) })

	err = c.prepare(conn, topic)
	if err == nil {
		err = c.send(topic, batch)
	}

	if err != nil && c.channel != nil { // its pending returns must not fail the next batch
		_ = c.channel.Close()
	}

	if !watchdog.Stop() && err != nil {
		return fmt.Errorf("no confirmation within %s, the server may have a memory or disk alarm: %w", confirmTimeout, err)
	}

	return err
}

// Close closes the connection. Publish calls that are still waiting return an error.
func (p *Publisher) Close() error { return p.connection.close() }

// publishChannel is a channel in confirm mode, opened on first use. It serves one batch at a time.
type publishChannel struct {
	channel  *amqp.Channel
	returned <-chan amqp.Return
	closed   <-chan *amqp.Error
	declared map[string]bool // exchanges
}

// prepare opens the channel and declares the topic's exchange, unless that is already done.
func (c *publishChannel) prepare(conn *amqp.Connection, topic string) error {
	if c.channel == nil || c.channel.IsClosed() {
		channel, err := conn.Channel()
		if err != nil {
			return fmt.Errorf("opening a channel: %w", err)
		}

		*c = publishChannel{
			channel:  channel,
			returned: channel.NotifyReturn(make(chan amqp.Return, confirmBatch)),
			closed:   channel.NotifyClose(make(chan *amqp.Error, 1)),
			declared: make(map[string]bool),
		}

		if err := channel.Confirm(false); err != nil {
			return fmt.Errorf("enabling confirmations: %w", err)
		}
	}

	if !c.declared[topic] {
		if err := c.channel.ExchangeDeclare(topic, amqp.ExchangeFanout, true, false, false, false, nil); err != nil {
			return fmt.Errorf("declaring the exchange: %w", err)
		}

		c.declared[topic] = true
	}

	return nil
}

func (c *publishChannel) send(topic string, batch []*message.Message) error {
	const mandatory, immediate = true, false

	confirmations := make([]*amqp.DeferredConfirmation, len(batch))

	for i, msg := range batch {
		publishing, err := Marshaler{}.Marshal(msg)
		if err != nil {
			return err
		}

		confirmations[i], err = c.channel.PublishWithDeferredConfirm(topic, "", mandatory, immediate, publishing)
		if err != nil {
			return err
		}
	}

	for _, confirmation := range confirmations {
		if !confirmation.Wait() {
			return c.explainNack()
		}
	}

	if len(c.returned) > 0 { // the server returns an unroutable message before it confirms it
		return ErrNoQueue
	}

	return nil
}

func (c *publishChannel) explainNack() error {
	select {
	case err := <-c.closed:
		if err != nil {
			return err
		}

		return amqp.ErrClosed
	default:
		return errors.New("the server refused a message: a queue is full or unavailable")
	}
}
