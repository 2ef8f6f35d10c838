package amqp

import (
	"errors"
	"maps"
	"regexp"
	"strconv"

	amqp "github.com/rabbitmq/amqp091-go"
)

// declareOrInspect declares the wanted queue. If the queue exists with other properties, it returns the existing
// queue's properties.
//
// AMQP cannot read a queue's properties, but a refused declaration names one property and its current value. So each
// refusal corrects the next declaration, until the server accepts it. For example, if the server answers that
// 'x-message-ttl' is inequivalent and currently '60000', the next declaration includes that argument.
//
// If a refusal cannot be read, because the server has cut it at 255 bytes or changed its wording, the result is an
// unknown queue.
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
	refusal, ok := errors.AsType[*amqp.Error](err)
	if !ok {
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

// with returns a copy of the queue in which the differing property has the server's value.
func (q queue) with(d difference) queue {
	q.arguments = maps.Clone(q.arguments)

	switch {
	case d.property == "durable":
		q.durable = d.current == true
	case d.property == "auto_delete":
		q.autoDelete = d.current == true
	case d.property == amqp.QueueTypeArg && d.current != amqp.QueueTypeQuorum:
		// The type quorum is left to the default case, which keeps the delivery limit.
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
