package advice

// The module brokers/kafka logs these entries by name, through package bridge.
var (
	_ = kafka.add(Warning{
		Name:    "kafka-split-key",
		Problem: "Messages with the same ordering key are in different partitions, so their order is lost",
		Fix: "unless partitions were just added, pass WithOrderingKey to NewDurablePublisher, delete kafka_key from metadata " +
			"that is copied from a consumed message, and give all producers the same partitioner",

		Why: "One ordering key has arrived from two partitions, and Kafka keeps the order only within a partition. A " +
			"subscription logs this once.",
		Remedy: "Use the ordering key as the record key, with the same partitioner in all producers. See " +
			"[Kafka](kafka.md). A [copied `kafka_key`](order.md#copied-metadata-on-kafka) overrides the publisher's ordering key.",
		Harmless: "if partitions were just added, and the older records of each key were already handled.",
	})

	_ = kafka.add(Warning{
		Name:    "kafka-missing-offset",
		Problem: "Replaying a partition without a committed offset from its oldest record",
		Fix:     "if these records must not be handled, stop the service and set the group's offset",

		Why: "Another kind of consumer has committed offsets for this group, but none for this partition. The preset " +
			"starts at the oldest record, so it also handles records that the earlier consumer left out.",
		Remedy:   "To skip those records, stop the service and set the group's offset with `kafka-consumer-groups.sh`.",
		Harmless: "if the partition's history should be handled.",
	})

	_ = kafka.add(Warning{
		Name:    "kafka-expired-records",
		Problem: "Skipping records that retention or an operator has deleted",
		Fix:     "republish their events, and raise the topic's retention",

		Why: "The group's offset is below the partition's oldest record, so records were deleted unread. The field " +
			"`skipped_offsets` counts them, together with transaction markers.",
		Remedy:   "Publish the missed events again, and keep the topic's retention above the consumer's longest downtime.",
		Harmless: "if the records were deleted on purpose.",
	})

	_ = kafka.add(Warning{
		Name:    "kafka-truncated-partition",
		Problem: "The partition has lost records, so the group's offset is reset",
		Fix:     "check for an unclean leader election or a recreated topic",

		Why: "The group's offset is beyond the partition's end, so Kafka has lost records that it once had. The " +
			"subscriber resets the offset, and the inbox skips the events that it has processed.",
		Remedy: "Find out which events are missing, and keep `unclean.leader.election.enable` off.",
	})

	_ = kafka.add(Warning{
		Name:    "kafka-topic-recreated",
		Problem: "Reading the topic again from its start",
		Fix:     "if event ids are offsets, give the new topic a new inbox.WithSource",

		Why: "The topic was deleted and created again under the running subscriber. Its offsets start anew, so event " +
			"ids that are made from offsets repeat, and the inbox would skip new events.",
		Remedy:   "If ids are made from offsets, set another source for the new topic with `WithSource`.",
		Harmless: "if events have their own ids, and their order does not matter meanwhile.",
	})

	_ = kafka.add(Warning{
		Name:    "kafka-request-failed",
		Problem: "A request to Kafka has failed, and the subscription keeps trying",
		Fix:     "check the brokers if this repeats",

		Why: "The Kafka client reported an error, for example from a fetch or an offset commit. The subscriber " +
			"limits how often it logs each kind of error.",
		Remedy:   "Check the brokers and the user's permissions if the error returns.",
		Harmless: "during a restart of a broker.",
	})
)
