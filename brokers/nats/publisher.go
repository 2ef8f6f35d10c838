package nats

import (
	"fmt"
	"sync"

	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"
)

// Publisher is a Watermill publisher that succeeds only when a JetStream stream has stored the message. It is safe for
// concurrent use.
type Publisher struct {
	conn      *nats.Conn
	js        nats.JetStreamContext
	marshaler wmnats.NATSMarshaler
	hasStream sync.Map // the set of topics whose stream is known to exist
}

var _ message.Publisher = (*Publisher)(nil)

// NewDurablePublisher connects to url and returns the publisher that matches [NewDurableSubscriber]. It sends messages in
// Watermill's format, creates missing streams as the subscriber does, and reconnects without limit.
//
// It does not set Nats-Msg-Id: the stream would silently drop a message that is published again on purpose, as from a
// poison queue.
func NewDurablePublisher(url string, opts ...ClientOption) (*Publisher, error) {
	if err := validateURL(url); err != nil {
		return nil, fmt.Errorf("nats: %w", err)
	}

	conn, err := connect(url, nil, opts)
	if err != nil {
		return nil, fmt.Errorf("nats: %w", err)
	}

	js, err := conn.JetStream()
	if err != nil {
		conn.Close()

		return nil, fmt.Errorf("nats: %w", err)
	}

	return &Publisher{conn: conn, js: js}, nil
}

// Publish sends the messages in order, and waits up to 5 s for each to be acknowledged. After an error, some of the
// messages may have been published.
func (p *Publisher) Publish(topic string, messages ...*message.Message) error {
	if _, known := p.hasStream.Load(topic); !known {
		if _, err := ensureStream(p.js, topic); err != nil {
			return fmt.Errorf("nats: %w", err)
		}

		p.hasStream.Store(topic, struct{}{})
	}

	for _, msg := range messages {
		if err := p.send(topic, msg); err != nil {
			p.hasStream.Delete(topic) // the stream may have been deleted

			return fmt.Errorf("nats: publishing to %q: %w", topic, err)
		}
	}

	return nil
}

func (p *Publisher) send(topic string, msg *message.Message) error {
	marshaled, err := p.marshaler.Marshal(topic, msg)
	if err != nil {
		return err
	}

	_, err = p.js.PublishMsg(marshaled)

	return err
}

// Close closes the connection. Publish calls that are still waiting return an error.
func (p *Publisher) Close() error {
	p.conn.Close()

	return nil
}
