package amqp

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/brokers/internal/wait"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// defaultCheckInterval applies to connections without heartbeats.
const defaultCheckInterval = 10 * time.Second

var (
	errQueueDeleted    = errors.New("amqp: the queue was deleted")
	errExchangeDeleted = errors.New("amqp: the exchange was deleted")
)

// topology is the exchange, the queue and the binding of a preset's subscription. It creates missing parts if the user
// may do so, and uses existing parts as they are. The consumer calls it in this order for each new channel:
//
//  1. ensure declares the three parts, and collects the queue's weaknesses: the ways in which it is less safe than the
//     queue that the preset would create.
//  2. logWeaknesses logs them.
//  3. watch restores the exchange and the binding while the channel is open.
type topology struct {
	connection              *connection
	exchangeName, queueName string
	ordered                 bool
	logger                  watermill.LoggerAdapter
	fields                  watermill.LogFields

	limits atomic.Pointer[deliveryLimits] // set by ensure

	mu                  sync.Mutex // held during requests; guards what follows
	queue               queue      // the last known properties, with which a deleted queue is created again
	ensured             bool       // ensure has succeeded before, so a part that is missing now was deleted
	weaknesses, logged  string     // the weaknesses that ensure has last found, and that logWeaknesses has last logged
	mayInspect, mayBind bool       // false after a refusal; watch does not ask again, as the server logs each refusal
	checkInterval       time.Duration
}

// deliveryLimits tells what the server does with a message that keeps failing.
type deliveryLimits struct {
	queue        queue // the properties that ensure has found
	dropsAfter   int   // the result of queue.dropsAfter on this server
	liftsTimeout bool  // the consumer is ordered, and queue.mayReorderAtTimeout is true on this server
}

// ensure makes sure that the exchange, the queue and the binding exist, as far as the user's permissions allow.
func (t *topology) ensure(ctx context.Context) error {
	if err := errors.Join(validateName("topic", t.exchangeName), validateName("queue", t.queueName)); err != nil {
		return err
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	conn, err := t.connection.connect(ctx)
	if err != nil {
		return err
	}

	t.mayInspect = true
	t.mayBind = true
	t.checkInterval = conn.Config.Heartbeat
	if t.checkInterval <= 0 {
		t.checkInterval = defaultCheckInterval
	}

	if err := t.restoreExchange(ctx); err != nil {
		return err
	}

	// restoreExchange has only looked an existing exchange up. A declaration also compares its properties.
	err = t.connection.withChannel(ctx, declareFanout(t.exchangeName))
	if err != nil && !hasCode(err, amqp.AccessRefused) {
		return err
	}

	found, weaknesses, err := t.ensureQueue(ctx)
	if err != nil {
		return err
	}

	server := parseVersion(text(conn.Properties["version"]))
	hasDefaultLimit := server.isAtLeast(4, 0)

	if found.known() {
		t.queue = found
		weaknesses = append(weaknesses, found.weaknesses(t.ordered, hasDefaultLimit)...)
	}

	t.limits.Store(&deliveryLimits{
		queue:        found,
		dropsAfter:   found.dropsAfter(hasDefaultLimit),
		liftsTimeout: t.ordered && found.mayReorderAtTimeout(server),
	})
	t.ensured = true
	t.weaknesses = strings.Join(weaknesses, "; ")

	return nil
}

// restoreExchange creates the exchange if it is missing. If the user may not look the exchange up, it clears mayInspect
// and returns nil.
func (t *topology) restoreExchange(ctx context.Context) error {
	err := t.connection.withChannel(ctx, func(channel *amqp.Channel) error {
		const durable, autoDelete, internal, noWait = true, false, false, false

		return channel.ExchangeDeclarePassive(
			t.exchangeName, amqp.ExchangeFanout, durable, autoDelete, internal, noWait, nil)
	})

	switch {
	case hasCode(err, amqp.AccessRefused): // since RabbitMQ 4.2.6, even a passive declaration needs a permission
		t.mayInspect = false

		return nil
	case !hasCode(err, amqp.NotFound):
		return err
	}

	if err := t.connection.withChannel(ctx, declareFanout(t.exchangeName)); err != nil {
		return fmt.Errorf("exchange %q does not exist and cannot be created: %w", t.exchangeName, err)
	}

	if t.ensured {
		bridge.LogError(t.logger, "rabbitmq-exchange-recreated", errExchangeDeleted, t.fields)
	}

	return nil
}

// ensureQueue creates and binds the queue. It returns the queue's properties, and weaknesses that the properties do not
// show. The properties are unknown if the user may not declare the queue, or if they cannot be read.
//
// It first looks the queue up, because a declaration does not tell whether it has created the queue.
func (t *topology) ensureQueue(ctx context.Context) (found queue, weaknesses []string, err error) {
	_, err = t.connection.inspect(ctx, t.queueName)

	missing := hasCode(err, amqp.NotFound)
	if err != nil && !missing && !hasCode(err, amqp.AccessRefused) {
		return queue{}, nil, fmt.Errorf("looking up queue %q: %w", t.queueName, err)
	}

	found, err = declareOrInspect(t.queue, func(q queue) error { return t.declareQueue(ctx, q) })

	switch {
	case err != nil && missing:
		return queue{}, nil, fmt.Errorf("queue %q is missing or unavailable, and cannot be created: %w",
			t.queueName, err)
	case hasCode(err, amqp.AccessRefused): // the queue's administrator is responsible for its properties and bindings
		return queue{}, nil, t.bind(ctx)
	case err != nil && !hasCode(err, amqp.PreconditionFailed):
		return queue{}, nil, fmt.Errorf("declaring queue %q: %w", t.queueName, err)
	case found.is(amqp.QueueTypeStream):
		return queue{}, nil, fmt.Errorf("queue %q is a stream, which does not redeliver nacked messages", t.queueName)
	case !found.known():
		weaknesses = append(weaknesses, "its properties differ from the preset's and cannot be read, so check its "+
			"delivery limit, length limit and TTL")
	case missing && t.ensured:
		bridge.LogError(t.logger, "rabbitmq-queue-recreated", errQueueDeleted, t.fields)
	}

	if err := t.bind(ctx); err != nil {
		return queue{}, nil, err
	}

	if !t.mayBind { // the server has just refused the binding
		refusal := fmt.Sprintf("the user may not bind it to exchange %q, "+
			"so it gets no messages unless an administrator has bound it",
			t.exchangeName)
		if missing {
			return queue{}, nil, fmt.Errorf("created queue %q, but %s", t.queueName, refusal)
		}

		weaknesses = append(weaknesses, refusal)
	}

	return found, weaknesses, nil
}

func (t *topology) declareQueue(ctx context.Context, q queue) error {
	return t.connection.withChannel(ctx, func(channel *amqp.Channel) error {
		const exclusive, noWait = false, false

		_, err := channel.QueueDeclare(t.queueName, q.durable, q.autoDelete, exclusive, noWait, q.arguments)

		return err
	})
}

// bind binds the queue. If the user may not do so, it clears mayBind and returns nil. The server does not tell whether
// the binding existed.
func (t *topology) bind(ctx context.Context) error {
	err := t.connection.withChannel(ctx, func(channel *amqp.Channel) error {
		const routingKey, noWait = "", false

		return channel.QueueBind(t.queueName, routingKey, t.exchangeName, noWait, nil)
	})

	switch {
	case hasCode(err, amqp.AccessRefused):
		t.mayBind = false
	case err != nil:
		return fmt.Errorf("binding queue %q to exchange %q: %w", t.queueName, t.exchangeName, err)
	}

	return nil
}

// logWeaknesses logs the weaknesses that ensure has found, unless they are already logged.
func (t *topology) logWeaknesses() {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.weaknesses != "" && t.weaknesses != t.logged {
		bridge.LogError(t.logger, "rabbitmq-weak-queue", fmt.Errorf("amqp: queue %q: %s", t.queueName, t.weaknesses),
			t.fields)
	}

	t.logged = t.weaknesses
}

// watch restores the exchange and the binding once per heartbeat interval, and sends each result until ctx ends. The
// server tells a consumer when its queue is deleted, but not when the queue stops receiving messages.
func (t *topology) watch(ctx context.Context, results chan<- error) {
	t.mu.Lock()
	interval := t.checkInterval
	t.mu.Unlock()

	for wait.Sleep(ctx, interval) {
		select {
		case results <- t.restoreRoute(ctx):
		case <-ctx.Done():
		}
	}
}

func (t *topology) restoreRoute(ctx context.Context) error {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.mayInspect {
		if err := t.restoreExchange(ctx); err != nil {
			return err
		}
	}

	if t.mayBind {
		return t.bind(ctx)
	}

	return nil
}

// declareFanout returns a request that declares a topic's exchange. It accepts an existing exchange that has an
// alternate exchange: the server compares that property last, so all other properties match.
func declareFanout(name string) func(*amqp.Channel) error {
	return func(channel *amqp.Channel) error {
		const durable, autoDelete, internal, noWait = true, false, false, false

		err := channel.ExchangeDeclare(name, amqp.ExchangeFanout, durable, autoDelete, internal, noWait, nil)
		if !hasCode(err, amqp.PreconditionFailed) {
			return err
		}

		if d, _ := parseDifference(err); d.property == "alternate-exchange" {
			return nil
		}

		return fmt.Errorf("exchange %q exists with other properties than a durable fanout exchange; "+
			"use NewSubscriber and Watermill's publisher with a matching configuration: %w", name, err)
	}
}

// version is a server's release series. It is zero if the server does not tell its version.
type version struct{ major, minor int }

func parseVersion(s string) version {
	var v version

	_, _ = fmt.Sscanf(s, "%d.%d", &v.major, &v.minor) // a missing number stays 0

	return v
}

func (v version) isAtLeast(major, minor int) bool {
	return v.major > major || v.major == major && v.minor >= minor
}
