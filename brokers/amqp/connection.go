package amqp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/cenkalti/backoff/v3"
	amqp "github.com/rabbitmq/amqp091-go"
)

// connection is a subscriber's or publisher's connection to the server, which is replaced when it is lost. Watermill's
// ConnectionWrapper is not safe to use for this: it replaces its connection without a lock.
type connection struct {
	config wmamqp.ConnectionConfig
	logger watermill.LoggerAdapter

	mu      sync.Mutex // guards what follows
	current *amqp.Connection
	closed  bool
}

// newConnection does not connect yet.
func newConnection(config wmamqp.ConnectionConfig, opts []ClientOption, logger watermill.LoggerAdapter) (*connection, error) {
	config.AmqpConfig = reusable(config) // a copy, for the options to change

	if err := configureClient(config.AmqpConfig, opts); err != nil {
		return nil, err
	}

	config.AmqpConfig = reusable(config) // the options may have added credentials

	return &connection{config: config, logger: logger}, nil
}

// connect returns the current connection, and dials if there is none. Concurrent callers wait for that attempt, and do
// not dial again if their context has ended meanwhile.
func (c *connection) connect(ctx context.Context) (*amqp.Connection, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if err := ctx.Err(); err != nil {
		return nil, err
	}

	if c.closed {
		return nil, errClosed
	}

	if c.current == nil || c.current.IsClosed() {
		connected, err := amqp.DialConfig(c.config.AmqpURI, *c.config.AmqpConfig)
		if err != nil {
			return nil, fmt.Errorf("cannot connect: %w", err)
		}

		c.current = connected
		c.logger.Info("Connected to AMQP", nil)
	}

	return c.current, nil
}

// channel opens a channel, and connects first if necessary.
func (c *connection) channel(ctx context.Context) (*amqp.Channel, error) {
	conn, err := c.connect(ctx)
	if err != nil {
		return nil, err
	}

	channel, err := conn.Channel()
	if err != nil {
		return nil, fmt.Errorf("opening a channel: %w", err)
	}

	return channel, nil
}

// reusable returns a configuration of the client that is good for more than one connection: the client blanks the
// passwords in values of its own types as soon as it has connected.
func reusable(config wmamqp.ConnectionConfig) *amqp.Config {
	kept := amqp.Config{}
	if config.AmqpConfig != nil {
		kept = *config.AmqpConfig
	}

	kept.Recovery = nil                                                           // since the subscriber reconnects
	kept.TLSClientConfig = cmp.Or(kept.TLSClientConfig, config.TLSConfig).Clone() // since the client adds the host's name
	kept.Properties = maps.Clone(kept.Properties)                                 // since the client adds its capabilities
	kept.SASL = slices.Clone(kept.SASL)

	for i, auth := range kept.SASL {
		switch auth := auth.(type) {
		case *amqp.PlainAuth:
			copied := *auth
			kept.SASL[i] = struct{ amqp.Authentication }{&copied}
		case *amqp.AMQPlainAuth:
			copied := *auth
			kept.SASL[i] = struct{ amqp.Authentication }{&copied}
		}
	}

	return &kept
}

func (c *connection) close() error {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.closed = true

	if c.current == nil {
		return nil
	}

	if err := c.current.CloseDeadline(time.Now().Add(closeTimeout)); err != nil && !errors.Is(err, amqp.ErrClosed) {
		return fmt.Errorf("amqp: closing the connection: %w", err)
	}

	return nil
}

// pauses returns the pauses between attempts to reconnect.
func (c *connection) pauses() backoff.BackOff {
	config := c.config.Reconnect
	if config == nil {
		config = wmamqp.DefaultReconnectConfig()
	}

	pauses := &backoff.ExponentialBackOff{
		InitialInterval:     config.BackoffInitialInterval,
		RandomizationFactor: config.BackoffRandomizationFactor,
		Multiplier:          config.BackoffMultiplier,
		MaxInterval:         config.BackoffMaxInterval,
		Clock:               backoff.SystemClock,
	}
	pauses.Reset()

	return pauses
}

// sleep returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
