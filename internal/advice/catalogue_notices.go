package advice

// Notices.
var (
	RepeatedHandler = notice("repeated-handler",
		"Inbox repeats a handler, which repeats its remote calls",
		"Give each remote call an idempotency key, or make the call in inbox.Once.")
	RecalledLevel = notice("recalled-level",
		"Inbox runs a handler at READ COMMITTED, which an earlier process has needed",
		"If the handler now needs another level, set that level with WithConsumerTxOptions.")
	SkippedDuplicates = notice("skipped-duplicates",
		"Inbox skips events that the consumer has already received",
		"If you are replaying events on purpose, first forget them with `inbox forget`.")
	GeneratedID = notice("generated-id",
		"Inbox gives each message without an id a new id, as core NATS never redelivers",
		"To skip a producer's resends too, let it send an id, or pass WithEventID.")
)
