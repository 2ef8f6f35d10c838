package advice

// Warnings about the database, its driver and its upkeep.
var (
	UnknownDriver = database.add(Warning{
		Name:    "unknown-driver",
		Problem: "Inbox does not recognise its database driver, so some guarantees are weaker",
		Fix:     "use a supported driver, or give the wrapper's connection a method Unwrap() driver.Conn",

		Why: "The pool's connections belong to no driver that the inbox knows, or a wrapper hides the driver. The " +
			"logged error has the type of the connections, and lists the guarantees that are weaker.",
		Remedy: "Use a [supported](supported.md) driver. Give your own wrapper's connection a method `Unwrap() " +
			"driver.Conn`.",
		Harmless: "in a test with a mock driver.",
	})

	UnknownDriverVersion = database.add(Warning{
		Name:    "unknown-driver-version",
		Problem: "Inbox does not recognise this version of its database driver, so some guarantees are weaker",
		Fix:     "use a version from docs/supported.md",

		Why: "The inbox reads some details of a driver by reflection, such as error numbers, and the linked version " +
			"lacks one of them. The logged error says which guarantee is affected.",
		Remedy:   "Upgrade the inbox, or go back to a [supported](supported.md) version of the driver.",
		Harmless: "if your service does not depend on that guarantee.",
	})

	NoUpkeep = database.add(Warning{
		Name:    "no-upkeep",
		Problem: "Inbox is not deleting expired events, because no process runs the upkeep",
		Fix:     "add ib.Plugin to every router, or start `go ib.Run(ctx)`",

		Why: "`WithRetention` is set, but a minute after `inbox.New` no process had done any upkeep within the last " +
			"hour. The upkeep is the background work of `ib.Run`. Without it, the tables keep growing.",
		Remedy:   "Use `ib.Plugin` or `ib.Run` in every process. The processes elect one of them to do the work.",
		Harmless: "if `ib.Run` starts later, or if a scheduled job deletes old events.",
	})

	StalledOutbox = database.add(Warning{
		Name:    "stalled-outbox",
		Problem: "Inbox found an outbox whose messages are not forwarded",
		Fix:     "reset it as docs/outputs.md describes",

		Why: "An outbox of watermill-sql, or its table of offsets, has PostgreSQL transaction ids that are ahead of " +
			"the server's. That happens after a restore into another cluster. The forwarder reads by those ids, so it " +
			"skips messages without an error.",
		Remedy:   "Stop the handlers and the forwarder, and reset the outbox as [outputs](outputs.md) describes.",
		Harmless: "if the table in the logged error is no longer in use.",
	})

	UndeletableHeartbeats = database.add(Warning{
		Name:    "undeletable-heartbeats",
		Problem: "Inbox may not delete the heartbeats of ended processes, so each restart adds a row",
		Fix:     "allow this role to delete from the table",

		Why: "Each process reports its state in a row of the upkeep table. The database role lacks the privilege to " +
			"delete the rows of processes that have ended. Messages are not affected.",
		Remedy:   "Grant `DELETE` on the table in the field `table`. See [security](security.md).",
		Harmless: "if another process has that privilege.",
	})

	UnrecordedResolution = database.add(Warning{
		Name:    "unrecorded-resolution",
		Problem: "Inbox does not record that events were %s, so they look processed",
		Fix:     "allow this role to insert into the table",

		Why: "An operator discarded, cancelled or erased events with a role that may not insert into the table of " +
			"steps. The action took effect, but there is no record of who gave the events up, or why.",
		Remedy:   "Grant the operator's role `INSERT` on the table in the field `table`.",
		Harmless: "if you do not need that record.",
	})

	UnlinkedCollision = database.add(Warning{
		Name:    "unlinked-collision",
		Problem: "Inbox does not record which event a dead letter collided with, so erasing the event leaves the dead letter",
		Fix:     "allow this role to insert into the table of steps",

		Why: "`WithCollisionDeadLetters` kept a message as a dead letter, but the role may not write the link from " +
			"the original event to it. An erasure of that event will not find the dead letter and its payload.",
		Remedy: "Grant the service's role `INSERT` on the table of steps. Erase the existing dead letters by their own " +
			"keys.",
		Harmless: "if you never erase events.",
	})

	BatchingWithShards = database.add(Warning{
		Name:    "batching-with-shards",
		Problem: "Inbox does not share transactions among events with shard keys",
		Fix:     "remove WithBatching, and add shards for more throughput",

		Why: "`WithBatching` and `WithShardKey` are both set. A transaction is routed by a single shard key, so the " +
			"inbox ignores `WithBatching`.",
		Remedy:   "Remove `WithBatching`.",
		Harmless: "in any case: the line only says that the option has no effect.",
	})

	UnstableShardKey = database.add(Warning{
		Name:    "unstable-shard-key",
		Problem: "Inbox has handled events on several shards",
		Fix:     "check their effects, and make WithShardKey return the same key for every delivery",

		Why: "The upkeep found the same event on several shards. Each shard deduplicates by itself, so the handler " +
			"has run once on each. The function of `WithShardKey` has probably returned different keys for the deliveries " +
			"of one event.",
		Remedy: "Derive the shard key only from data that every delivery has, and correct the doubled effects. See " +
			"[scale](scale.md).",
	})

	ForbiddenUpkeep = database.add(Warning{
		Name:    "forbidden-upkeep",
		Problem: "Inbox may not write to its upkeep table, so this process handles messages but does no upkeep",
		Fix:     "grant its role the privileges to insert into and update that table",

		Why: "`ib.Run` cannot take the upkeep's lease, because the database role lacks a privilege. This process " +
			"deletes no expired events, and keeps trying.",
		Remedy:   "Grant `INSERT` and `UPDATE` on the table in the field `table`.",
		Harmless: "if a process with another role does the upkeep.",
	})
)
