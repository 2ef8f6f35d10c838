// Package nats has a Watermill subscriber that keeps many messages of a JetStream consumer in flight, and finds event
// ids for messages whose producer does not use Watermill.
//
// # Presets
//
// Start with [NewDurableSubscriber] and [NewDurablePublisher], which need no further configuration:
//
//	sub, err := nats.NewDurableSubscriber("nats://localhost:4222", "billing")
//	pub, err := nats.NewDurablePublisher("nats://localhost:4222")
//
// The rest of this page describes the underlying subscriber, with the defaults of [NewSubscriber].
//
// # Many messages in flight
//
// The subscriber of Watermill's package pkg/nats delivers the next message only after the previous one was acked, for
// each of SubscribersCount. [NewSubscriber] takes the same configuration, but keeps up to 256 messages in flight
// ([WithPrefetch]):
//
//	sub, err := nats.NewSubscriber(wmnats.SubscriberConfig{
//		URL:              url,
//		QueueGroupPrefix: "billing",
//		JetStream:        wmnats.JetStreamConfig{DurablePrefix: "billing"},
//	}, logger)
//
// It works with any handler, with or without an inbox. Like Watermill's, it delivers at least once. It does not take
// the configuration of Watermill's package pkg/jetstream, which is a different one.
//
// Order: there is none by default. With [WithOrderingKey], messages with the same key are handled one after another.
// WithPrefetch(1) preserves the order of the consumer.
//
// Ack deadline: handlers may take longer than AckWait, which only determines how long the messages of a dead process
// wait. All unfinished messages are reported as in progress, each time a third of the consumer's AckWait has passed (or
// of AckWaitTimeout or the shortest BackOff, if that is less). That somebody has changed these at the server is noticed
// when no message arrives for some seconds. If the server delivers a message again although it is
// still in progress, for example after a lost connection, it is not dispatched a second time.
//
// Lost connections: what the server had sent, and what did not arrive, is delivered again after AckWait, behind later
// messages with the same ordering key. The server itself ends a connection on which more than its max_pending is on its
// way, 64 MB by default, so MaxAckPending times the size of a message should be less.
//
// Nack: the server delivers the message again after NakDelay, or after 100 ms if that is not set. If the consumer has a
// BackOff, the server adds its difference to the first one. Only messages with the same ordering key wait, or all with
// WithPrefetch(1), for up to 5 s longer than that, since another member of the queue group may get the message. A
// message that cannot be unmarshaled is nacked.
//
// Close, or the end of the context of Subscribe, ends the subscription and returns messages that no handler has.
// Running handlers have CloseTimeout to finish; their contexts end after a third of it. With [WithOrderingKey] or
// WithPrefetch(1), the subscription stays, and keeps its messages, until the handlers have finished. A durable
// consumer is not deleted. Returned messages have been delivered once more, so set MaxDeliver higher than the number of
// restarts that a message may see.
//
// Lost consumers: the server deletes a consumer that is not durable when nobody has been connected for some seconds,
// and any consumer together with its stream. If no message arrives for 5 s, the subscriber checks this and creates the
// consumer again, with the same settings. It then starts where its DeliverPolicy says, and does not hear of acks and
// nacks for earlier messages.
//
// MaxAckPending limits the messages that the server sends to all subscribers of a consumer. It must be at least the
// prefetch, and not -1, which is no limit; with several processes, it should be the sum of theirs.
//
// # Event ids
//
// Watermill takes a message's UUID from a header that its own publisher sets, and drops Nats-Msg-Id. It also fails for
// a message in which a header has several values: package pkg/nats gets it again after each AckWait, and pkg/jetstream
// panics. Use the unmarshalers of this package instead, [Unmarshaler] and [JetStreamUnmarshaler]:
//
//	sub, err := nats.NewSubscriber(wmnats.SubscriberConfig{ // or Watermill's
//		Unmarshaler: nats.Unmarshaler{},
//		...
//	}, logger)
//
//	sub, err := wmjetstream.NewSubscriber(wmjetstream.SubscriberConfig{
//		Unmarshaler: nats.JetStreamUnmarshaler{},
//		...
//	})
//
// They use Nats-Msg-Id as UUID, which the inbox takes as the event's id by default. If your producers do not set it,
// use the position of a message in its stream as id:
//
//	ib, err := inbox.New(db, inbox.Postgres, inbox.WithEventID(nats.EventID))
//
// Messages of Watermill's own publisher with its default NATSMarshaler are unmarshaled as usual, and their UUID is the
// id. Watermill's Gob and JSON marshalers have a format of their own, which needs their own unmarshalers.
//
// # Message ids
//
// A Nats-Msg-Id must be the same each time the producer publishes the event, and different from those of all other
// events of that source. The server also drops messages with a known Nats-Msg-Id, but only when they are published, and
// only within the stream's duplicate window, 2 minutes by default. The inbox has no such window, and also recognises
// redeliveries.
//
// # Limits of coordinates
//
// The coordinates of a message, its stream and sequence, identify it when JetStream delivers it again: after a missed
// ack, a crash, or to another consumer of the stream. But the same event gets new coordinates, and is processed again,
// when
//
//   - the producer publishes it again;
//   - the message is copied: sourced into another stream, republished, or restored with new sequences.
//
// Conversely, a new event can get the coordinates of an old one, and is then skipped as a duplicate, when a stream is
// deleted and created again, or when one inbox reads streams of the same name from two accounts or JetStream domains.
// In these cases, use inbox.WithSource to return a different source for each of them. Ids from the producer have none
// of these limits.
//
// Core NATS, without JetStream, delivers at most once. There are no duplicates, and no coordinates.
package nats
