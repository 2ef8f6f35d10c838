package advice

// Failures of the database.
var (
	DatabaseOutage = databaseFailures.add(Warning{
		Name:    "database-outage",
		Problem: "Inbox cannot reach or write to its database, and is holding all messages",
		Fix:     "check the database and the connection string",

		Why: "The database is down, read-only or refuses writes. The inbox neither acks nor nacks messages " +
			"meanwhile, so they use no attempts. It repeats this line once a minute, and resumes by itself.",
		Remedy:   "Restore the database. See [outages](outages.md).",
		Harmless: "if the outage is short, as in a restart or a failover.",
	})

	ShardOutage = databaseFailures.add(Warning{
		Name:    "shard-outage",
		Problem: "Inbox cannot write to a shard, and is holding that shard's messages",
		Fix:     "check its primary tablet",

		Why:      "One shard of a Vitess keyspace accepts no writes. Its messages wait without using attempts.",
		Remedy:   "Check the primary tablet of the logged shard.",
		Harmless: "during a short failover of that shard.",
	})

	RejectedStatements = databaseFailures.add(Warning{
		Name:    "rejected-statements",
		Problem: "Inbox is holding messages, because the database rejects its statements",
		Fix:     "check the disk, the server's limits and the role's privileges",

		Why: "The inbox's test write succeeds, but the server keeps rejecting its real work, for example for lack of " +
			"space or of a privilege. The affected messages wait.",
		Remedy: "Remove the cause that the logged error names. `inbox doctor` checks the privileges.",
	})

	PendingMigration = databaseFailures.add(Warning{
		Name:    "pending-migration",
		Problem: "Inbox is holding messages and its background work until its tables are migrated",
		Fix:     "run `inbox migrate` or Inbox.Migrate",

		Why:    "The tables belong to an earlier release. Messages that need the new version wait, and use no attempts.",
		Remedy: "Apply the logged [migration](upgrading.md). The process then continues by itself.",
	})

	StoreFailed = databaseFailures.add(Warning{
		Name:    "store-failed",
		Problem: "Inbox could not store messages and nacks them",
		Fix:     "check the database",

		Why: "The subscriber could not write new messages to the database. It nacked them, so the broker delivers " +
			"them again.",
		Remedy:   "Fix the logged error before the messages reach the broker's delivery limit.",
		Harmless: "if it does not repeat.",
	})

	UnstoredMessage = databaseFailures.add(Warning{
		Name:    "unstored-message",
		Problem: "Inbox could not store a message and nacks it",
		Fix:     "check the database, or fix its producer",

		Why: "A single message had to be stored, for a retry or as a dead letter, and that failed. It may be too " +
			"large for the database. The message stays in the broker, where it can block its partition or ordering key.",
		Remedy:   "Fix the logged error, or the handler's failure that makes storing necessary.",
		Harmless: "if the redelivery succeeds.",
	})

	PollFailed = databaseFailures.add(Warning{
		Name:    "poll-failed",
		Problem: "Inbox could not poll for due messages and will retry",
		Fix:     "check the database",

		Why:      "The query that looks for due stored messages failed. Retries and delayed messages may start late.",
		Remedy:   "Fix the logged database error.",
		Harmless: "if it does not repeat.",
	})

	LeaseFailed = databaseFailures.add(Warning{
		Name:    "lease-failed",
		Problem: "Inbox could not lease stored messages and will retry",
		Fix:     "check the database",

		Why: "The subscriber could not reserve stored messages for its handlers. The messages stay in the database, " +
			"and it tries again after a pause.",
		Remedy:   "Fix the logged database error.",
		Harmless: "if it does not repeat.",
	})

	RenewalFailed = databaseFailures.add(Warning{
		Name:    "renewal-failed",
		Problem: "Inbox could not renew leases and will retry",
		Fix:     "check the database, or messages may be handled twice",

		Why: "A lease reserves a stored message for one process, and this process could not extend its leases. When " +
			"a lease expires, another process may run the handler too. Only one of them can commit, but calls to other " +
			"services may repeat.",
		Remedy:   "Check the database, and whether the pool has free connections.",
		Harmless: "if the next renewal succeeds.",
	})

	CompletionFailed = databaseFailures.add(Warning{
		Name:    "completion-failed",
		Problem: "Inbox could not complete messages and will retry",
		Fix:     "check the database",

		Why: "Handlers have finished, but the inbox could not write the outcome of their stored messages. It keeps " +
			"trying.",
		Remedy:   "Fix the logged database error.",
		Harmless: "if it does not repeat.",
	})

	CompletionAbandoned = databaseFailures.add(Warning{
		Name:    "completion-abandoned",
		Problem: "Inbox could not complete messages, which will be dispatched again",
		Fix:     "check the database",

		Why: "The subscription ended before it could write the outcome of some stored messages. They are dispatched " +
			"again when their leases expire.",
		Remedy:   "Check the database, and close the pool only after the router has stopped.",
		Harmless: "if the handlers have their effects in the event's transaction.",
	})

	UnrecordedOutputs = databaseFailures.add(Warning{
		Name:    "unrecorded-outputs",
		Problem: "Inbox cannot record which messages it has published, so they may be sent again",
		Fix:     "check the database",

		Why: "The inbox has published the saved messages of some events, and keeps failing to record that. A " +
			"redelivery or `ib.Run` may publish them again, with the same UUIDs.",
		Remedy:   "Fix the logged error, such as a missing privilege on the table of outputs.",
		Harmless: "if the receivers deduplicate.",
	})

	UnmigratedUpkeep = databaseFailures.add(Warning{
		Name:    "unmigrated-upkeep",
		Problem: "Inbox cannot run the upkeep in this process",
		Fix:     "migrate the tables, then call Inbox.Run again",

		Why: "`ib.Run` found the inbox's tables missing or unusable, and returned `ErrNotMigrated`. It does not " +
			"start again by itself.",
		Remedy: "Call `ib.Migrate`, or apply [the migrations](tables.md), before `ib.Run`.",
	})

	UpkeepLeaseFailed = databaseFailures.add(Warning{
		Name:    "upkeep-lease-failed",
		Problem: "Inbox could not acquire the upkeep lease and will retry",
		Fix:     "check the database",

		Why: "The processes elect one of them for the upkeep, and this process's statement for the election failed. " +
			"Only the first failure in a row is logged.",
		Remedy:   "Fix the logged database error.",
		Harmless: "if the database recovers, or another process does the upkeep.",
	})

	UpkeepFailed = databaseFailures.add(Warning{
		Name:    "upkeep-failed",
		Problem: "Inbox upkeep failed and will be retried with backoff",
		Fix:     "fix the cause, or the tables keep growing",

		Why: "A background duty of `ib.Run` failed, such as deleting expired events. The field `duty` names it. " +
			"Further failures of that duty are logged at the debug level.",
		Remedy:   "Fix the logged error. See [operations](operations.md).",
		Harmless: "if a later pass succeeds.",
	})
)
