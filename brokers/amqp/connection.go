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

// connection is a subscriber's or publisher's connection to one of the nodes, which is replaced when it is lost.
// Watermill's ConnectionWrapper is not safe to use for this: it replaces its connection without a lock.
type connection struct {
	config wmamqp.ConnectionConfig
	nodes  []node
	logger watermill.LoggerAdapter

	open      context.Context // cancelled by the method close
	markClose context.CancelFunc

	mu       sync.Mutex // guards what follows
	current  *amqp.Connection
	dialing  *dialing
	nextNode int // the node after the current one, so that a failed node is tried last
}

// dialing is one attempt to connect, which tries each node at most once. All callers that need a connection meanwhile
// share its result.
type dialing struct {
	done chan struct{}
	conn *amqp.Connection
	err  error
}

// newConnection does not connect yet.
func newConnection(config wmamqp.ConnectionConfig, set settings, logger watermill.LoggerAdapter) (*connection, error) {
	config.AmqpConfig = reusableConfig(config) // a copy, for the options to change
	set.ConfigureClient(config.AmqpConfig)
	config.AmqpConfig = reusableConfig(config) // the options may have added credentials

	nodes, err := parseNodes(config.AmqpURI, config.AmqpConfig.TLSClientConfig != nil)
	if err != nil {
		return nil, err
	}

	c := &connection{config: config, nodes: nodes, logger: logger}
	c.open, c.markClose = context.WithCancel(context.Background())

	return c, nil
}

// reusableConfig returns a copy of the client's configuration that is good for more than one connection. The original
// is not: once the client has connected, it blanks the password in each PlainAuth and AMQPlainAuth.
func reusableConfig(config wmamqp.ConnectionConfig) *amqp.Config {
	kept := amqp.Config{}
	if config.AmqpConfig != nil {
		kept = *config.AmqpConfig
	}

	kept.Recovery = nil                                                           // the subscriber reconnects itself
	kept.TLSClientConfig = cmp.Or(kept.TLSClientConfig, config.TLSConfig).Clone() // the caller may share it
	kept.Properties = maps.Clone(kept.Properties)                                 // the client adds its capabilities
	kept.SASL = slices.Clone(kept.SASL)

	// The anonymous structs hide the types from the client, so that it does not blank the passwords.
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

// connect returns the current connection, and dials if there is none.
func (c *connection) connect(ctx context.Context) (*amqp.Connection, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	if c.open.Err() != nil {
		return nil, errClosed
	}

	conn, round := c.currentOrDialing()
	if conn != nil {
		return conn, nil
	}

	select {
	case <-round.done:
		return round.conn, round.err
	case <-c.open.Done():
		return nil, errClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// currentOrDialing returns either the open connection or the running attempt to connect, which it starts if necessary.
func (c *connection) currentOrDialing() (*amqp.Connection, *dialing) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.current != nil && !c.current.IsClosed() {
		return c.current, nil
	}

	if c.dialing == nil {
		c.dialing = &dialing{done: make(chan struct{})}

		go c.dial(c.dialing, c.nextNode)
	}

	return nil, c.dialing
}

// dial tries the nodes in turn, from the index next, until one accepts. It leaves the result in round.
func (c *connection) dial(round *dialing, next int) {
	defer close(round.done)

	var (
		conn     *amqp.Connection
		failures []error
	)

	for conn == nil && len(failures) < len(c.nodes) && c.open.Err() == nil {
		n := c.nodes[next]
		next = (next + 1) % len(c.nodes)

		var err error
		conn, err = n.dial(c.open, *c.config.AmqpConfig)
		if err != nil {
			failures = append(failures, err)
		} else {
			c.logger.Info("Connected to AMQP", watermill.LogFields{"amqp_node": n.addr})
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.dialing = nil

	switch {
	case c.open.Err() != nil:
		round.err = errClosed

		if conn != nil {
			_ = conn.CloseDeadline(time.Now())
		}
	case conn == nil:
		round.err = fmt.Errorf("cannot connect: %w", errors.Join(failures...))
	default:
		round.conn = conn
		c.current = conn
		c.nextNode = next
	}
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

// withChannel runs a request on a channel of its own, because a refusal closes the channel.
func (c *connection) withChannel(ctx context.Context, request func(*amqp.Channel) error) error {
	channel, err := c.channel(ctx)
	if err != nil {
		return err
	}

	defer func() { _ = channel.Close() }()

	return request(channel)
}

// inspect returns the state of an existing queue.
func (c *connection) inspect(ctx context.Context, name string) (state amqp.Queue, err error) {
	err = c.withChannel(ctx, func(channel *amqp.Channel) error {
		const durable, autoDelete, exclusive, noWait = false, false, false, false

		state, err = channel.QueueDeclarePassive(name, durable, autoDelete, exclusive, noWait, nil)

		return err
	})

	return state, err
}

func (c *connection) close() error {
	c.markClose()

	c.mu.Lock()
	defer c.mu.Unlock()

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
	config := cmp.Or(c.config.Reconnect, wmamqp.DefaultReconnectConfig())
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
