package amqp

import (
	"errors"
	"strconv"
	"time"
)

// A failing message with an ordering key is retained: it is retried in this process instead of being requeued. A quorum
// queue takes back a consumer's messages in the order of their latest delivery, so a message that was requeued even
// once would reach the next consumer behind its successors.
//
// The server does not see these retries, so the subscriber enforces the delivery limit. After a failure, package
// prefetch asks retain, and calls delivery.Nack if retain returns false:
//
//	the delivery limit is   the message is retained           and then
//	known                   until the limit is used up        rejected for good
//	known to be unlimited   without an end
//	unknown                 until retainTimeout has passed    requeued
//
// A requeued message that comes back while its key waits for it is not retained again. With NoRequeueOnNack, no message
// is retained.

const (
	deliveryCountHeader = "x-delivery-count"
	// retainTimeout is how long a failing message is retained (retried in this process) if the configuration has no
	// delivery limit. The queue may still have a limit, from a policy or by default, so the message must be requeued
	// before consumer_timeout, 30 minutes by default. At each such timeout, the server would count a delivery for every
	// message that waits behind the failing message, and would finally drop them all.
	retainTimeout = 25 * time.Minute
)

var errRetainTimeout = errors.New("amqp: a message has blocked its ordering key for 25 minutes")

// retain counts a failure of a message with an ordering key, and reports whether to retry it in this process.
func (d *delivery) retain() bool {
	if d.config.Consume.NoRequeueOnNack {
		return false
	}

	d.failures++

	return !d.exhausted() && !d.retainTimedOut()
}

// failedLocally reports whether retain has counted a failure, which the server does not know of.
func (d *delivery) failedLocally() bool { return d.failures > 0 }

// deliveryLimit returns the x-delivery-limit of the configuration, or of the queue that a preset has found. A negative
// value means no limit.
func (d *delivery) deliveryLimit() (limit int, known bool) {
	if d.isPreset() {
		return d.topology.limits.Load().queue.deliveryLimit()
	}

	limit, err := strconv.Atoi(text(d.config.Queue.Arguments[deliveryLimitArg]))

	return limit, err == nil
}

// deliveryCount returns the number of failed deliveries, both on the server and in this process.
func (d *delivery) deliveryCount() int {
	if !d.delivered.Redelivered { // the header may have been copied from another queue
		return d.failures
	}

	earlier, _ := d.delivered.Headers[deliveryCountHeader].(int64)

	return int(earlier) + d.failures
}

// exhausted reports whether local retries have used up the delivery limit.
func (d *delivery) exhausted() bool {
	limit, known := d.deliveryLimit()
	limited := known && limit >= 0

	return d.failedLocally() && limited && d.deliveryCount() > limit
}

// nackMayDrop reports whether the server may drop the message after this nack, because its delivery limit is used up.
// Only a preset knows the queue's properties, so the result is false for other subscribers.
func (d *delivery) nackMayDrop() bool {
	if !d.isPreset() {
		return false
	}

	limit := d.topology.limits.Load().dropsAfter

	if limit == noLimit {
		return false
	}

	countedByServer := d.deliveryCount() - d.failures

	return d.exhausted() || countedByServer == limit
}

// retainTimedOut reports whether local retries have outlasted retainTimeout, which applies only if the delivery limit
// is unknown.
func (d *delivery) retainTimedOut() bool {
	_, known := d.deliveryLimit()

	return d.failedLocally() && !known && time.Since(d.received) > retainTimeout
}
