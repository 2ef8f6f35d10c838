package advice

// Warnings about the identity of events.
var (
	NoEventID = eventIdentity.add(Warning{
		Name:    "no-event-id",
		Problem: "Inbox nacks messages that have no event id",
		Fix:     "fix the producer, or set WithEventID",

		Why: "A message has neither an id in its metadata nor a UUID, or the function of `WithEventID` found no id. " +
			"The inbox cannot recognise the duplicates of such a message, and fails it with `ErrNoEventID`. Under the " +
			"middleware alone, the broker keeps redelivering it.",
		Remedy: "Give each event an id in the producer, or read an existing id with `WithEventID`. See " +
			"[identity](identity.md).",
	})

	TransportID = eventIdentity.add(Warning{
		Name:    "transport-id",
		Problem: "Inbox uses the transport's id although messages carry a producer's id (%s), so a republished event may be handled again",
		Fix:     "add WithKnownProducers, in a running service together with WithFormerIdentity",
		Guess:   true,

		Why: "The inbox identifies events by the message's UUID or its position in the broker, but a sampled message " +
			"also has an id in a known producer's format. A producer that sends an event again keeps that id and may get " +
			"a new transport id, so the inbox would miss the duplicate.",
		Remedy: "Pass `WithKnownProducers`. That changes the ids, so a service that has already handled events also " +
			"needs [`WithFormerIdentity`](renaming.md).",
		Harmless: "if the producer keeps the UUID when it sends an event again, or if the other id does not identify an " +
			"event.",
	})

	Collision = eventIdentity.add(Warning{
		Name:    "id-collision",
		Problem: "Inbox skipped a duplicate whose payload differs from the first delivery",
		Fix:     "check that the producer gives each event its own id",

		Why: "Two messages have the same event id and different payloads. The inbox has handled the first and " +
			"skipped the second, so the second is lost if it was another event. The line appears at most once a minute " +
			"per consumer.",
		Remedy: "Give each event its own id; the id of an order or a customer is not enough. `WithCollisionDeadLetters` " +
			"keeps the skipped messages. See [identity](identity.md).",
		Harmless: "if the producer changes only incidental data, such as a timestamp, when it sends an event again.",
	})

	MismatchedImport = eventIdentity.add(Warning{
		Name:    "mismatched-import",
		Problem: "Inbox has imported events that their consumer may handle again",
		Fix:     "correct the events, and import them again",
		Guess:   true,

		Why: "`ib.Import` has recorded events whose consumer, source or spelling of the id differs from what the " +
			"service has seen in its messages. An imported id that does not match exactly has no effect. The logged error " +
			"names the difference.",
		Remedy: "Correct the input and repeat the import. `ib.CheckImport` makes the comparison without importing. See " +
			"[renaming](renaming.md).",
		Harmless: "if the difference is real, for example because the consumer has not run yet, or because two producers " +
			"spell their ids differently.",
	})

	UntimedID = eventIdentity.add(Warning{
		Name:    "untimed-id",
		Problem: "Inbox cannot apply WithRefuseOlderThan to events whose ids contain no time",
		Fix:     "have the producer use UUIDv7 or ULID ids",

		Why: "`WithRefuseOlderThan` needs the time of an event, and this event's id has none. The inbox handles such " +
			"events whatever their age, so a redelivery after the retention runs the handler again.",
		Remedy: "Use UUIDv7 or ULID ids in the producer. `WithEventTime` can supply a time instead, but [changes the " +
			"identity](renaming.md) of events.",
		Harmless: "if these events cannot be redelivered after the retention.",
	})

	SharedOutputIDs = eventIdentity.add(Warning{
		Name:    "shared-output-ids",
		Problem: "Inbox saw a handler return several messages with the same event id, of which the next inbox will handle only one",
		Fix:     "remove its metadata from copies of the incoming message",

		Why: "A handler returned several messages with one event id, usually copies of the incoming message: " +
			"`msg.Copy()` keeps the UUID and the metadata. A receiver with an inbox takes all but the first for " +
			"duplicates.",
		Remedy: "Create each output with `message.NewMessage` and a new UUID, and do not copy the metadata that holds " +
			"the event id.",
		Harmless: "if no receiver deduplicates these messages.",
	})

	FormerNameInUse = eventIdentity.add(Warning{
		Name:    "former-name-in-use",
		Problem: "Inbox has a handler whose name is another handler's former identity, so each event goes to only one of them",
		Fix:     "give both handlers new names, and return the old name for both from WithFormerIdentity",

		Why: "`WithFormerIdentity` returns the name of a handler that still runs on the same source. The inbox takes " +
			"that handler's records for the work of the previous deployment, so the two handlers skip each other's " +
			"events.",
		Remedy:   "When you split a handler, rename both parts. See [renaming](renaming.md).",
		Harmless: "if each event should go to only one of the two handlers.",
	})

	ChangedIdentity = eventIdentity.add(Warning{
		Name:    "changed-identity",
		Problem: "Inbox ignores the event id or source that a middleware sets, because its subscriber identifies messages first",
		Fix:     "compute them from the message in WithEventID and WithSource",

		Why: "Under `ib.AddHandler` and `ib.Subscriber`, a message is identified when it arrives from the broker. A " +
			"middleware or a decorator has changed its id or source afterwards, and deduplication still uses the original " +
			"values.",
		Remedy: "Move that logic into the functions of `WithEventID` and `WithSource`. If the service has already " +
			"handled events, add [`WithFormerIdentity`](renaming.md).",
		Harmless: "if the original id and source already identify the event.",
	})

	Broadcast = eventIdentity.add(Warning{
		Name:    "broadcast",
		Problem: "Inbox skips most events of a consumer, because another process has just handled them",
		Fix: "only if each instance has its own queue and must handle every event, name the handler in " +
			"WithoutHandlers; on a shared queue change nothing, because that option turns deduplication off",
		Cause: "the instances have a queue each, or most events are delivered more than once",
		Guess: true,

		Why: "This process skips more deliveries than it handles, and another process had handled those events " +
			"seconds earlier. The inbox cannot see the queues, so it cannot tell two cases apart. Either every instance " +
			"has a queue of its own and should handle every event, for example to clear a local cache. Or the instances " +
			"compete for one queue, and the producer or the broker delivers most events more than once.",
		Remedy: "In the first case only, name the handler in `WithoutHandlers`. **Never do that for instances that " +
			"share a queue or a consumer group:** it turns their deduplication off, and every duplicate takes effect.",
		Harmless: "if each event should take effect once for the whole service. The inbox is then doing its job.",
	})
)
