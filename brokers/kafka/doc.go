// Package kafka has a Watermill subscriber that keeps many records of a partition in flight, and finds event ids for
// records whose producer does not use Watermill.
//
// # Presets
//
// Start with [NewDurableSubscriber] and [NewDurablePublisher], which need no further configuration:
//
//	sub, err := kafka.NewDurableSubscriber("localhost:9092", "billing")
//	pub, err := kafka.NewDurablePublisher("localhost:9092")
//
// The rest of this page describes the underlying subscriber, with the defaults of [NewSubscriber].
//
// # Many messages in flight
//
// Watermill's subscriber delivers the next record of a partition only after the previous one was acked, so a handler
// with a short transaction spends most of its time waiting. [NewSubscriber] takes the same configuration, but keeps up
// to 256 messages in flight ([WithPrefetch]):
//
//	sub, err := kafka.NewSubscriber(wmkafka.SubscriberConfig{
//		Brokers:       brokers,
//		ConsumerGroup: "billing",
//	}, logger)
//
// It works with any handler, with or without an inbox. Like Watermill's, it delivers at least once, but a crash
// redelivers more messages at a time. It needs a consumer group.
//
// Order: records with the same key are handled one after another, in the order of their partition. Records without a
// key have no order. [WithOrderingKey] sets another key, and WithPrefetch(1) preserves the order of each partition.
//
// Offsets: an offset is committed when all records before it are acked, so no unfinished record is ever skipped. A
// partition is paused while its newest record is too far ahead of its oldest unfinished one: 16,384 records, or four
// times the prefetch if that is more. Other partitions go on. This is also the most that is redelivered after a crash.
// Offsets are committed as the sarama configuration says (Offsets.AutoCommit); with AutoCommit off, immediately.
//
// A new group starts with the newest record, as in Watermill's subscriber, and skips what was published before. So does
// one that was away until the topic had deleted records that it has not seen. Set Consumer.Offsets.Initial of the sarama
// configuration to OffsetOldest to prevent that. The subscriber commits this start immediately, so that a crash before
// the first ack loses nothing.
//
// Transactions: only committed records are delivered, whatever the sarama configuration says, unless there is
// [WithReadUncommitted]. Watermill's subscriber needs Consumer.IsolationLevel = ReadCommitted for that.
//
// A group can take over offsets that were committed by hand, or by consumers that assign partitions to themselves.
// Kafka refuses such commits while the group is active.
//
// Nack: the record is delivered again after NackResendSleep. Its partition goes on; only records with the same key
// wait. A record that cannot be unmarshaled, or makes the unmarshaler panic, is tried again after ReconnectRetrySleep.
// Since a record that always fails stops its partition in the end, as described above, use PoisonQueue or
// inbox.WithMaxAttempts.
//
// Rebalance: when a partition is revoked, its records are not delivered any more, and the contexts of its messages end.
// Running handlers have half of Net.ReadTimeout or of Consumer.Group.Rebalance.Timeout, whichever is shorter: 15 s by
// default. What they ack in that time is committed. Later acks do nothing. A handler that takes longer
// runs at the same time as the partition's next owner, and an inbox makes that harmless.
//
// With the cooperative-sticky strategy and sarama 1.61 or later, partitions that stay with this member are not interrupted.
//
// Recreated topics: commits carry the topic's id as metadata (Kafka 2.8 or later). If the topic is deleted and created
// again, the subscriber notices within seconds, logs an error, and reads the new topic from its start.
//
// Close, or the end of the context of Subscribe, stops fetching. Running handlers have the same time as after a
// rebalance, and their contexts end after a third of it.
//
// Do not replace sarama by a version before 1.50.3: it could panic when a paused partition is revoked.
//
// # Event ids
//
// Watermill takes a record's UUID from a header that its own publisher sets. Records of other producers have no UUID,
// and the inbox returns inbox.ErrNoEventID for them, unless they have a header "event_id" or a CloudEvents id
// ("ce_id").
//
// For records without any id, their coordinates in Kafka can serve as one: topic, partition and offset. [Unmarshaler]
// stores them with the message, and [EventID] uses them if there is no other id:
//
//	sub, err := kafka.NewSubscriber(wmkafka.SubscriberConfig{ // or Watermill's
//		Unmarshaler: kafka.Unmarshaler{},
//		...
//	}, logger)
//
//	ib, err := inbox.New(db, inbox.Postgres, inbox.WithEventID(kafka.EventID))
//
// Records of Watermill's own publisher are unmarshaled as usual, and their UUID is the id.
//
// Debezium's outbox event router sends the event's id in the header "id". Use [DebeziumEventID] for its topics. With
// EventID, an event that the connector publishes again would be another one.
//
// # Limits of coordinates
//
// Coordinates identify a record when Kafka delivers it again: after a rebalance, a lost commit, a consumer's crash, or
// a reset of the group's offset. But the same event gets new coordinates, and is processed again, when
//
//   - the producer sends it again, as an outbox relay does after a crash (Kafka's idempotent producer only covers
//     retries within one session);
//   - the record is copied: to a retry or dead-letter topic and back, by MirrorMaker, or to another cluster.
//
// Conversely, a new event can get the coordinates of an old one, and is then skipped as a duplicate, when a topic is
// deleted and created again, or when one inbox reads topics of the same name from two clusters. In these cases, use
// inbox.WithSource to return a different source for each cluster or generation of the topic. Ids from the producer have
// none of these limits.
package kafka
