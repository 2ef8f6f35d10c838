package advice

// The module brokers/nats logs these entries by name, through package bridge.
var (
	_ = nats.add(Warning{
		Name:    "nats-unsafe-consumer",
		Problem: "The consumer's settings can lose or withhold messages",
		Fix:     "edit the consumer",

		Why: "The JetStream consumer is paused, or has a setting that keeps messages from the handler, such as " +
			"`MaxDeliver`, `HeadersOnly`, `InactiveThreshold` or a changed filter. The logged error lists the settings, " +
			"and the subscriber continues.",
		Remedy:   "Change them with `nats consumer edit`. See [NATS](nats.md).",
		Harmless: "if the change is intended, such as a pause for maintenance.",
	})

	_ = nats.add(Warning{
		Name: "nats-shared-order",
		Problem: "The subscriber cannot become the only active instance, so WithOrderingKey keeps the order only while one instance " +
			"runs",
		Fix: "allow its user to update the consumer (CONSUMER.CREATE), and use a generated deliver subject",

		Why: "To keep the order, one instance becomes active by changing the consumer's deliver subject. The server refused that " +
			"update, or you have chosen the subject, which the preset leaves alone. The instances now share the messages.",
		Remedy: "Allow the NATS user to publish to `$JS.API.CONSUMER.CREATE.STREAM.>`, with the name of your stream. If you have " +
			"chosen the subject, stop the service, change the subject once to a result of `nats.NewInbox()`, and stop declaring it.",
		Harmless: "if only one instance runs at a time.",
	})

	_ = nats.add(Warning{
		Name:    "nats-missed-deliveries",
		Problem: "The subscriber missed some deliveries, so WithOrderingKey cannot keep their order",
		Fix:     "run one instance at a time",

		Why: "The subscriber saw a gap in its deliveries: another member of the queue group got those messages, or a " +
			"failing node lost them. Later messages with the same ordering key may be handled first.",
		Remedy:   "Run a single instance, or use the preset with an ordering key in all instances.",
		Harmless: "if the handler tolerates a changed order.",
	})

	_ = nats.add(Warning{
		Name:    "nats-stream-unreadable",
		Problem: "The subscriber cannot detect messages that the stream removes unread",
		Fix:     "let its user look up the stream",

		Why: "The NATS user may not look up the stream. The subscriber still receives messages, but cannot report " +
			"skipped messages, and recreates a deleted consumer at the oldest message.",
		Remedy:   "Allow the user to publish to `$JS.API.STREAM.INFO.STREAM`, with the name of your stream.",
		Harmless: "if the stream has no limits, and nobody purges it or deletes the consumer.",
	})

	_ = nats.add(Warning{
		Name: "nats-bookmark-failed",
		Problem: "Cannot create a bookmark, so an instance that starts just after Watermill's subscriber has stopped may receive the " +
			"whole stream again",
		Fix: "let the user create consumers",

		Why: "Watermill's subscriber deletes its consumer when it stops. The preset saves that consumer's position " +
			"in a second consumer, the bookmark, and could not create it.",
		Remedy:   "Allow the NATS user to create consumers, before you stop the old version.",
		Harmless: "if the inbox has records of all events in the stream.",
	})

	_ = nats.add(Warning{
		Name: "nats-resumed-at-bookmark",
		Problem: "The consumer of Watermill's subscriber was deleted while no instance of this version ran, and is recreated at its " +
			"bookmark",
		Fix: "expect duplicates of the messages that were handled after the bookmark",

		Why: "The old version deleted its consumer while no instance with the preset was running. The preset " +
			"continues at the last position that it had saved.",
		Remedy:   "Check for repeated effects if the old version ran without the inbox.",
		Harmless: "if the old version used the inbox too, which then skips the duplicates.",
	})

	_ = nats.add(Warning{
		Name:    "nats-skipped-messages",
		Problem: "The stream has removed messages before the consumer read them",
		Fix:     "publish them again, and raise the stream's limits",

		Why: "A limit of the stream or a purge has removed messages that this consumer had not received yet. The " +
			"subscriber infers that from sequence numbers.",
		Remedy:   "Publish the missed events again, and raise the stream's limits above the largest backlog.",
		Harmless: "if the stream was purged on purpose.",
	})

	_ = nats.add(Warning{
		Name:    "nats-consumer-recreated",
		Problem: "The consumer was deleted, and is recreated at its last acked position",
		Fix:     "find out who deletes it",

		Why: "The JetStream consumer was deleted under the running subscriber, which has created it again where it " +
			"left off. The messages that were acked last can arrive again.",
		Remedy:   "Find the tool or the `InactiveThreshold` that deletes the consumer.",
		Harmless: "if no `nats-possible-gap` follows.",
	})

	_ = nats.add(Warning{
		Name:    "nats-consumer-restarted",
		Problem: "The consumer was deleted, and is recreated at the stream's oldest message",
		Fix:     "expect duplicates",

		Why: "The consumer was deleted, and the subscriber has no position that it can trust, for example because " +
			"the stream is new too. The new consumer delivers the whole stream.",
		Remedy:   "Find out why the consumer was deleted, and expect a backlog.",
		Harmless: "if the inbox's retention covers the age of the stream's messages.",
	})

	_ = nats.add(Warning{
		Name:    "nats-possible-gap",
		Problem: "The stream may have removed messages while the consumer was missing",
		Fix:     "check for skipped events",

		Why: "While the consumer did not exist, the stream may have dropped messages for it. An interest stream " +
			"keeps a message only for existing consumers, and other streams apply their limits.",
		Remedy:   "Compare the producer's events of that period with the inbox, and publish the missing events again.",
		Harmless: "if nothing was published or removed in that period.",
	})

	_ = nats.add(Warning{
		Name:    "nats-consumer-gone",
		Problem: "The consumer is gone, and its successor starts according to its DeliverPolicy",
		Fix:     "check for skipped messages unless that is DeliverAll",

		Why: "The consumer or its stream was deleted. Only the preset, `NewDurableSubscriber`, recreates a consumer " +
			"at its former position, and this subscriber is not a preset. The next consumer starts where its own settings " +
			"say.",
		Remedy:   "Check whether the messages from the time in between were delivered.",
		Harmless: "if the `DeliverPolicy` is `DeliverAll`.",
	})

	_ = nats.add(Warning{
		Name:    "nats-consumer-replaced",
		Problem: "The consumer was replaced",
		Fix:     "unless an instance of this service did that, check that it skips no messages",

		Why: "A new consumer with the same name has taken the place of the subscriber's consumer, and the subscriber " +
			"now reads from it. The field `former_ack_floor` has the old position.",
		Remedy:   "Check that the new consumer starts no later than the message after that position.",
		Harmless: "if another instance of this service has recreated it.",
	})

	_ = nats.add(Warning{
		Name:    "nats-stream-gone",
		Problem: "The stream is gone, and the subscriber waits for it",
		Fix:     "restore or create it, or restart the service to create an empty stream",

		Why: "The stream was deleted. The subscriber does not create it again, because a new stream would prevent a " +
			"restore. `Ready` fails meanwhile.",
		Remedy: "Restore the stream from a backup, or create it.",
	})

	_ = nats.add(Warning{
		Name:    "nats-takeover",
		Problem: "The active instance has stopped answering, so this instance takes over",
		Fix:     "check for a frozen process or node",

		Why: "With an ordering key, only one instance receives messages. That instance is still connected, but has " +
			"shown no progress within `AckWait`, so this instance has replaced it.",
		Remedy:   "Look for a frozen process, a long pause or a failing node.",
		Harmless: "if it happens once, and the other instance is restarted.",
	})

	_ = nats.add(Warning{
		Name:    "nats-client-error",
		Problem: "The NATS client reports an error",
		Fix:     "check the user's credentials, permissions and limits",

		Why: "The NATS client reported an error outside any request, such as a permission violation or a slow " +
			"consumer. The rate of these lines is limited.",
		Remedy:   "Remove the cause in the logged error. [NATS](nats.md) lists the permissions.",
		Harmless: "if the error does not return, and the subscriber keeps receiving messages.",
	})

	_ = nats.add(Warning{
		Name:    "nats-connection-closed",
		Problem: "The client has given up reconnecting, so the subscription ends",
		Fix:     "restart the service",

		Why: "The NATS connection is closed for good, usually because it has reached `MaxReconnects`. The " +
			"subscription receives no more messages.",
		Remedy:   "Restart the service. Use the preset, or `nats.MaxReconnects(-1)`, so that the client keeps trying.",
		Harmless: "at shutdown, if the connection is closed before the subscriber.",
	})

	_ = nats.add(Warning{
		Name:    "nats-nak-delay-panicked",
		Problem: "NakDelay panicked, so the default delay is used",
		Fix:     "fix the NakDelay implementation",

		Why: "The `NakDelay` in the subscriber's configuration panicked. The subscriber recovered, and nacked the " +
			"message with its default delay.",
		Remedy:   "Fix the panic that the logged error shows.",
		Harmless: "for the message, which is delivered again.",
	})
)
