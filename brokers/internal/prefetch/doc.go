// Package prefetch is the common part of the subscribers in brokers/kafka, brokers/amqp and brokers/nats. It keeps many
// messages in flight, but only one for each ordering key, unless the inbox takes care of their order (see
// internal/ordering). It loses none when a partition, a channel or the process goes away.
//
// A [Subscription] is one Subscribe. It has a [Source] for each group of deliveries that end together: those of one
// assignment of a Kafka partition, of one AMQP channel, or of one NATS subscription. A message takes these steps:
//
//	Source.Prepare  unmarshal it and find its ordering key
//	Source.Offer    add it to the window if there is room, behind earlier messages with its key
//	dispatch        send it on the subscription's channel
//	await           wait for its ack or nack
//	                ack: tell the broker, move the mark, let the next message of the key go
//	                nack: pause, then dispatch it again (Kafka, ordered AMQP) or give it back; its key waits, at first
//	                until no other message of the key is out
//	Source.Drain    at the end: stop dispatching, wait for running handlers, give back the rest
//
// # Goroutines and locks
//
// One mutex, Subscription.mu, guards the state of a subscription, its sources and their entries. Nothing that may block
// is called while it is held. [SourceOptions].Mark is called with the mutex held, so that marks come in order, and none
// after the source has ended.
//
// There is one goroutine that dispatches for each subscription, and one for each dispatched message that waits for its
// outcome. The other goroutines are the timers of pauses, and the callers of Offer and Drain. [Subscription.Close]
// returns when all of them have ended.
//
// A source belongs to one assignment, channel or subscription of the broker, and is never reused for another. So an ack
// that comes too late finds its source ended and does nothing, without comparing numbers or offsets. Only brokers/nats
// goes on with its source when the server has lost a consumer, since the delivered messages may not come again.
package prefetch
