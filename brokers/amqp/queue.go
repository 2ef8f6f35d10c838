package amqp

import (
	"fmt"
	"math"
	"strconv"

	amqp "github.com/rabbitmq/amqp091-go"
)

const (
	deliveryLimitArg = "x-delivery-limit"
	deadLetterArg    = "x-dead-letter-exchange"
	deadLetterKeyArg = "x-dead-letter-routing-key"

	consumerTimeoutArg = "x-consumer-timeout"
	// longestTimeout is almost 25 days, in milliseconds. No value of the argument means "no timeout".
	longestTimeout = math.MaxInt32

	// defaultLimit is the delivery limit of a quorum queue since RabbitMQ 4.
	defaultLimit = 20
	// unreachableLimit is the limit of the preset's queue. It is not -1, which only RabbitMQ 4 takes as "no limit".
	unreachableLimit = math.MaxInt32
	noLimit          = -1
)

// queue has the properties with which a queue was declared. Policies can change its behaviour, but AMQP does not show
// them.
type queue struct {
	durable, autoDelete bool
	arguments           amqp.Table // nil if the properties are unknown
}

// presetQueue returns the queue that the preset creates.
func presetQueue(ordered bool) queue {
	q := queue{
		durable:   true,
		arguments: amqp.Table{amqp.QueueTypeArg: amqp.QueueTypeQuorum, deliveryLimitArg: unreachableLimit},
	}
	if ordered {
		q.arguments[amqp.SingleActiveConsumerArg] = true
	}

	return q
}

func (q queue) known() bool { return q.arguments != nil }

func (q queue) is(queueType string) bool { return q.arguments[amqp.QueueTypeArg] == queueType }

func (q queue) has(argument string) bool { return q.arguments[argument] != nil }

// deliveryLimit returns the limit that the queue's properties set. A negative value means no limit.
func (q queue) deliveryLimit() (limit int, known bool) {
	if q.is(amqp.QueueTypeClassic) {
		return noLimit, true
	}

	limit, err := strconv.Atoi(text(q.arguments[deliveryLimitArg]))

	return limit, err == nil
}

// dropsAfter returns the number of redeliveries after which the server may drop a message without a trace, or noLimit.
// A queue with a dead-letter exchange keeps a trace, so its result is noLimit.
func (q queue) dropsAfter(serverHasDefaultLimit bool) int {
	limit, known := q.deliveryLimit()
	declaredUnlimited := known && (limit < 0 || limit >= unreachableLimit)
	unlimitedByDefault := !known && !serverHasDefaultLimit

	switch {
	case q.has(deadLetterArg), declaredUnlimited, unlimitedByDefault:
		return noLimit
	case known:
		return limit
	default:
		return defaultLimit
	}
}

// mayReorderAtTimeout reports whether the consumer timeout can break an order that the queue otherwise keeps across
// instances. Since RabbitMQ 4.3, a quorum queue takes back only the overdue messages, and activates the next consumer
// while the previous consumer still has the others.
func (q queue) mayReorderAtTimeout(server version) bool {
	isSingleActiveQuorum := q.is(amqp.QueueTypeQuorum) && q.arguments[amqp.SingleActiveConsumerArg] == true

	return server.isAtLeast(4, 3) && (isSingleActiveQuorum || !q.known())
}

// weaknesses describes the properties that make the queue less safe than the preset's own queue, and their remedies.
func (q queue) weaknesses(ordered, serverHasDefaultLimit bool) []string {
	var found []string

	if limit := q.dropsAfter(serverHasDefaultLimit); limit != noLimit {
		found = append(found, fmt.Sprintf("its delivery limit drops a message after %d redeliveries, unless a policy "+
			"sets dead-letter-exchange; a delivery-limit policy can raise only the server's default", limit))
	}

	if !q.durable {
		found = append(found, "it is not durable, so a restart of the server deletes it")
	}

	if q.autoDelete || q.has(amqp.QueueTTLArg) {
		found = append(found, "auto-delete or x-expires deletes it while the service is stopped")
	}

	if q.has(amqp.QueueMessageTTLArg) && !q.has(deadLetterArg) {
		found = append(found, "x-message-ttl drops messages that wait, unless a policy sets dead-letter-exchange")
	}

	bounded := q.has(amqp.QueueMaxLenArg) || q.has(amqp.QueueMaxLenBytesArg)
	dropsHead := !q.has(amqp.QueueOverflowArg) || q.arguments[amqp.QueueOverflowArg] == amqp.QueueOverflowDropHead

	if bounded && dropsHead && !q.has(deadLetterArg) {
		found = append(found, "x-max-length or x-max-length-bytes drops the oldest messages, unless a policy sets "+
			"overflow to reject-publish")
	}

	if ordered && q.arguments[amqp.SingleActiveConsumerArg] != true {
		found = append(found, "it lacks x-single-active-consumer, so WithOrderingKey keeps the order only while "+
			"one instance runs")
	}

	return found
}
