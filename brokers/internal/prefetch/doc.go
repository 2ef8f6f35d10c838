// Package prefetch is the common part of the subscribers in brokers/kafka, brokers/amqp and brokers/nats. It keeps many
// messages in flight, but only one for each ordering key, unless the inbox takes care of their order (see
// internal/core/ordering). It loses no message when a partition, a channel or the process goes away.
//
// A [Subscription] is one Subscribe. It has a [Source] for each group of deliveries that end together: those of one
// assignment of a Kafka partition, of one AMQP channel, or of one NATS subscription. The window holds the
// subscription's unfinished messages, up to [Options].Prefetch. A message takes these steps:
//
//	Source.Prepare  unmarshal it and find its ordering key
//	Source.Offer    add it to the window if there is room, behind earlier messages with its key
//	dispatch        send it on the subscription's channel
//	await           wait for its ack or nack
//	Source.Drain    at the end: stop dispatching, wait for running handlers, give the rest back to the broker
//
// After an ack, the subscription tells the broker, and lets the next message of the key go. For Kafka, it reports the
// offset up to which all messages are finished. That offset is called the mark.
//
// After a nack, no further message of the key is dispatched, and the nacked message takes these steps:
//
//  1. It waits until the other dispatched messages of its key are acked or nacked, and it is the first of its key.
//  2. It pauses for [Options].NackPause.
//  3. It is dispatched again from memory (Kafka; with an ordering key, also AMQP and the NATS preset), or given back
//     to the broker. In the second case, its key waits for the redelivery, for a limited time.
//
// # Goroutines and locks
//
// One mutex, Subscription.mu, guards the state of a subscription, its sources and their entries. Nothing that may block
// is called while it is held. [SourceOptions].Mark is called with the mutex held, so that marks come in order, and no
// mark comes after the source has ended.
//
// There is one goroutine that dispatches for each subscription, and one for each dispatched message that waits for its
// outcome. The other goroutines are the timers of pauses, and the callers of Offer and Drain. [Subscription.Close]
// returns when all of them have ended.
//
// A source belongs to one assignment, channel or subscription of the broker, and is never reused for another. So an ack
// that comes too late finds its source ended and does nothing, without comparing numbers or offsets. The exception is
// brokers/nats, which keeps its source when the server has lost a consumer: ending the source would discard delivered
// messages that may not come again.
package prefetch
