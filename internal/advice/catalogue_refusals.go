package advice

// Settings that are refused at the start.
var (
	AutomaticAck = refusal("automatic-ack",
		"Inbox found watermill-nats's subscriber without ManualAck, "+
			"so NATS's client acks unhandled events at a stop and at AckWaitTimeout",
		"add nats.ManualAck() to JetStream.SubscribeOptions",
		"the loss of these events")
	BatchedQueue = refusal("batched-queue",
		"Inbox found watermill-sql's subscriber on a queue with batches, "+
			"which acks the unhandled rest of a batch at a stop and at AckDeadline",
		"set SubscribeBatchSize to 1 in its schema; for a delayed subscriber, see docs/brokers.md",
		"the loss of these events")
	UnconfirmedPublisher = refusal("unconfirmed-publisher",
		"Inbox found watermill-amqp's publisher without confirmations, which reports dropped messages as sent",
		"set Publish.ConfirmDelivery to true, and leave Publish.Transactional false",
		"the loss of outputs at a full queue or a crash of RabbitMQ")
	AlreadyAcked = refusal("already-acked",
		"Inbox cannot handle a message that is already acked or nacked",
		"remove InstantAck, and leave the ack to the router",
		"that such a message is dropped unhandled")
	Deduplicator = refusal("deduplicator",
		"Inbox found Deduplicator on a handler, which drops the retries of failed messages",
		"remove Deduplicator",
		"the loss of an event whose first attempt fails")
)
