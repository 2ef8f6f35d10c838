package advice

// The registry stores these texts, and Inbox.Check shows them after the consumer's name, so each problem lacks its subject.
// [Log.WarnOfConflict] adds it.
var (
	RenamedConsumer = conflicts.add(Warning{
		Name:    "renamed-consumer",
		Problem: "is new, and %q of the same topic is missing: a renamed consumer handles processed events again",
		Fix:     "if it was renamed, undo the change, or add WithFormerIdentity",
		Guess:   true,

		Why: "A consumer has handled its first message, and another consumer of the same program and topic has not " +
			"been seen in this process. The handler may have been renamed. Records belong to a name, so redeliveries of " +
			"earlier events would run again.",
		Remedy: "Restore the old name, or return it from [`WithFormerIdentity`](renaming.md).",
		Harmless: "if the handler is really new, and the other was removed, runs in another process, or has had no " +
			"message yet.",
	})

	ChangedSetting = conflicts.add(Warning{
		Name:    "changed-setting",
		Problem: "changed its %s from %q to %q, so processed events may be handled again",
		Fix:     "undo the change, or add WithFormerIdentity",

		Why: "A consumer's topic, or the set of options that identify its events, differs from the previous " +
			"process's. Events now get other keys, so their earlier records no longer match.",
		Remedy: "Go back to the previous setting, or describe it with [`WithFormerIdentity`](renaming.md).",
		Harmless: "if no event from before the change can arrive again, or if the change leaves all ids and sources as " +
			"they were.",
	})

	SharedConsumer = conflicts.add(Warning{
		Name:    "shared-consumer",
		Problem: "is used by %q in schema %q and by %q in schema %q, which skip each other's events",
		Fix:     "give each service its own WithTable",
		Guess:   true,

		Why: "The same consumer name was used in these tables by another main package, or from another database " +
			"schema. If those are two services, each event is handled by only one of them.",
		Remedy:   "Give each service its own tables with `WithTable`, or its own handler names.",
		Harmless: "if both are the same service, for example after its main package was moved.",
	})

	DifferentRetention = conflicts.add(Warning{
		Name:    "different-retention",
		Problem: "has a different retention from %q, and the shorter applies to both",
		Fix:     "use one retention in all processes, or give each service its own WithTable",

		Why: "Two services share the inbox's tables and set different values for `WithRetention`. The upkeep deletes " +
			"the records of all consumers, so a service can lose its records earlier than it expects.",
		Remedy:   "Set the same retention in both services, or separate them with `WithTable`.",
		Harmless: "if the shorter retention covers the redeliveries of both.",
	})

	ShortenedRetention = conflicts.add(Warning{
		Name:    "shortened-retention",
		Problem: "shortened its retention from %s to %s for all processes",
		Fix:     "use one retention in all processes, or give each service its own WithTable",

		Why: "This process has a shorter `WithRetention` than the consumer's previous process. The upkeep will " +
			"delete older records, and a later redelivery of those events runs the handler again.",
		Remedy:   "Use the same [retention](retention.md) in all processes.",
		Harmless: "if you shortened it on purpose, and no redelivery comes that late.",
	})
)
