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
	EphemeralConsumer = refusal("ephemeral-consumer",
		"Inbox found a subscriber of watermill-nats's package jetstream whose consumer is not durable, "+
			"so NATS deletes it while a message waits for the database",
		"create a durable consumer and pass jetstream.ExistingConsumer as ResourceInitializer, or use the preset",
		"that the handler gets no events after an outage, until a restart")
	ExhaustedPool = refusal("exhausted-pool",
		"Inbox found that watermill-sql's subscribers can hold all connections of its pool, "+
			"while each of their messages needs another",
		"give these subscribers a pool of their own, or raise the pool's limit by their number",
		"that handlers and requests stall whenever all these subscribers have a message")
	SecondSubscription = refusal("second-subscription",
		"Inbox has a second subscription of a consumer to a topic, and each event goes to only one of them",
		"give both handlers new consumer names, as docs/renaming.md describes, or keep one and use WithConcurrency",
		"that each event reaches only one of the handlers")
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

// SharedTable is refused at the start too. It is a [Failure], because a program ends it with inbox.WithTable instead of
// a waiver.
var SharedTable = failure("shared-table",
	"Inbox refuses a consumer that a service with another schema runs in the default table",
	"choose a table with WithTable")

// bothMeanings is the fix for work without a context. It has no preference, because passing the context would hide a
// job's status until the commit, and undo the record of a failure.
const bothMeanings = "if it belongs to the event, pass msg.Context() down to it or add inbox.WithAutoJoin; " +
	"if it must show at once or survive a failure, like a job's status, pass inbox.WithoutTx(msg.Context())"

// Mistakes that are refused in an attempt.
var (
	WriteWithoutContext = refusal("write-without-context",
		"Inbox saw a handler write without its context, so each attempt would repeat the write",
		bothMeanings,
		"that each attempt commits the write at once")
	ReadWithoutContext = refusal("read-without-context",
		"Inbox saw a handler read without its context, so the read misses the handler's own writes and locks",
		bothMeanings,
		"lost updates, because the read's locks end before the handler's commit")
	PublishWithoutContext = refusal("publish-without-context",
		"Inbox saw a handler publish without its context, so each attempt would publish again, before the commit",
		bothMeanings,
		"that each attempt publishes the message before the commit")
	OuterTx = refusal("outer-transaction",
		"Inbox saw a handler use a transaction that commits after the event is recorded, so a crash loses its writes",
		"write through ib.DB() instead of watermill-sql's transaction; if a middleware begins the transaction, "+
			"give the middleware ib.DB() and add it after ib.Middleware, or wrap the function of ib.AddHandler in it",
		"the loss of the handler's writes if that transaction fails")
	UnkeptOutputs = refusal("unkept-outputs",
		"Inbox cannot keep the messages that a handler returns after InTx, so a crash or a failed publish loses them",
		"publish them through Inbox.Publisher inside InTx, and register the handler with AddConsumerHandler",
		"the loss of returned messages after a crash or a failed publish")
	SkippedPoolHook = refusal("skipped-pool-hook",
		"Inbox cannot call the pgx pool's hook for a handler's statements, because it fails in a transaction",
		"move the hook's check for an idle connection or its DISCARD ALL to AfterRelease",
		"that the handler's statements run without the hook, perhaps as another tenant")
	EarlyUnlock = refusal("early-unlock",
		"Inbox cannot keep a lock that a handler releases until the writes under it are committed",
		"give RELEASE_LOCK(name) a statement of its own, which does not help on Vitess, "+
			"or replace it with an update that changes a row",
		"that every session lock ends at its release, so that its next holder can overwrite the handler's writes")
)
