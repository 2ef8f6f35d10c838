package amqp

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"strconv"

	amqp "github.com/rabbitmq/amqp091-go"
)

const (
	deliveryLimitArg = "x-delivery-limit"
	deadLetterArg    = "x-dead-letter-exchange"
	deadLetterKeyArg = "x-dead-letter-routing-key"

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

// declareOrInspect declares the wanted queue. If the queue exists with other properties, it returns the existing
// queue's properties.
//
// AMQP cannot read a queue's properties, but a refused declaration names one property and its current value. So each
// refusal corrects the next declaration, until the server accepts it. If a refusal cannot be read, because the server
// has cut it at 255 bytes or changed its wording, the result is an unknown queue.
func declareOrInspect(want queue, declare func(queue) error) (queue, error) {
	const mostProperties = 32

	// The server refuses arguments that the declared type does not support, before it compares the types. So if the
	// wanted queue leads to no result, start again from a classic queue without other arguments.
	classic := queue{durable: true, arguments: amqp.Table{amqp.QueueTypeArg: amqp.QueueTypeClassic}}

	var firstRefusal error

	queueExists := false // the server has compared a declaration with an existing queue

	for _, q := range []queue{want, classic} {
		for range mostProperties { // each round corrects one property of q
			err := declare(q)
			if !hasCode(err, amqp.PreconditionFailed) { // accepted, or failed for another reason
				return q, err
			}

			if firstRefusal == nil {
				firstRefusal = err
			}

			d, hasCurrentValue := parseDifference(err)
			if d.property != "" {
				queueExists = true
			}

			if !hasCurrentValue {
				break
			}

			q = q.with(d)
		}

		if !queueExists { // the queue may be missing, for example because the vhost has reached its limit of queues
			return queue{}, firstRefusal
		}
	}

	return queue{}, nil // the queue exists, but its properties are unknown
}

// with returns a copy of the queue in which the differing property has the server's value.
func (q queue) with(d difference) queue {
	q.arguments = maps.Clone(q.arguments)

	switch {
	case d.property == "durable":
		q.durable = d.current == true
	case d.property == "auto_delete":
		q.autoDelete = d.current == true
	case d.property == amqp.QueueTypeArg && d.current != amqp.QueueTypeQuorum:
		// The default case sets the type quorum, which keeps the delivery limit.
		q.arguments[amqp.QueueTypeArg] = d.current
		if d.current == nil { // RabbitMQ 3 does not record the default type
			q.arguments[amqp.QueueTypeArg] = amqp.QueueTypeClassic
		}

		delete(q.arguments, deliveryLimitArg) // only a quorum queue accepts this argument
	case d.current == nil:
		delete(q.arguments, d.property)
	default:
		q.arguments[d.property] = d.current
	}

	return q
}

// difference is a property in which a declaration differs from an existing queue or exchange.
type difference struct {
	property string
	current  any // as in an amqp.Table; nil if the property is not set
}

var (
	differingProperty = regexp.MustCompile(`^PRECONDITION_FAILED - inequivalent arg '([^']+)'`)
	currentValue      = regexp.MustCompile(` but current is (?:(none)|the value '(.*)' of type '\w+'|'(.*)')$`)
)

// parseDifference reads the server's refusal of a declaration. It returns false if the refusal lacks the current value,
// and an empty property if the refusal has another reason.
func parseDifference(err error) (difference, bool) {
	var refusal *amqp.Error
	if !errors.As(err, &refusal) {
		return difference{}, false
	}

	property := differingProperty.FindStringSubmatch(refusal.Reason)
	if property == nil {
		return difference{}, false
	}

	d := difference{property: property[1]}

	value := currentValue.FindStringSubmatch(refusal.Reason)
	if value == nil {
		return d, false
	}

	if value[1] == "none" { // the property is not set
		return d, true
	}

	// Only one of the two groups has matched, depending on the server's wording.
	current := value[2] + value[3]
	number, err := strconv.ParseInt(current, 10, 64)
	isNumber := err == nil

	switch {
	case d.property == deadLetterArg || d.property == deadLetterKeyArg: // names are strings, even "1" or "true"
		d.current = current
	case isNumber:
		d.current = number
	case current == "true" || current == "false":
		d.current = current == "true"
	default:
		d.current = current
	}

	return d, true
}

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
