package advice

// Warnings about code that was written for a connection pool.
var (
	SlowHandler = poolCode.add(Warning{
		Name:    "slow-handler",
		Problem: "Inbox is keeping a transaction and its locks open for a slow handler",
		Fix:     "use store-then-process (Inbox.Subscriber with inbox.InTx) for handlers that wait for other services, or limit them with WithTxTimeout",

		Why: "A handler has been running for over a minute. The inbox keeps its transaction alive, so the handler " +
			"holds a connection and its row locks all that time. If the pool is full, the logged error gives its size: " +
			"the handler may be waiting for another handler that gets no connection.",
		Remedy: "Use [store-then-process](store-then-process.md), which does the slow work before a short transaction, " +
			"or set `WithTxTimeout`. If handlers wait for each other, [enlarge the pool](request-reply.md#the-size-of-the-pool).",
		Harmless: "if such calls are rare, and nothing waits for their locks or for the pool.",
	})

	UnpingedHandler = poolCode.add(Warning{
		Name:    "unpinged-handler",
		Problem: "Inbox cannot ping the transaction of a slow handler that uses TxFromContext, so the server may end it as idle",
		Fix:     "use ib.DB() or store-then-process (Inbox.Subscriber with inbox.InTx), or limit the handler with WithTxTimeout",

		Why: "A handler has been running for over a minute, and holds the raw transaction from `inbox.TxFromContext` " +
			"or `inbox.InTx`. The inbox could not ping that transaction, because the handler may be using it. If the " +
			"server ends it for being idle, the inbox repeats the handler without the idle limit.",
		Remedy: "Send the statements through `ib.DB()`, or do the slow work before `inbox.InTx`. `WithTxTimeout` raises " +
			"the idle limit to your timeout.",
		Harmless: "if the handler keeps sending statements, because its transaction is then never idle.",
	})

	BlockingHandler = poolCode.add(Warning{
		Name:    "blocking-handler",
		Problem: "Inbox has rolled back the transaction of a handler that was waiting while others waited for that transaction",
		Fix: "look for a mutex that the handler shares with them, or a statement outside its transaction; " +
			"if the handler is only slow, use store-then-process or set WithTxTimeout",
		Guess: true,

		Why: "A handler left its transaction unused while other sessions waited for its locks or its connection. " +
			"That is either a deadlock that the database cannot see, for example through a Go mutex, or just a slow " +
			"handler. The inbox rolled the transaction back to free the others, and the event is handled again.",
		Remedy: "Do not take a mutex between two statements of a handler, and pass the message's context to every " +
			"statement. See [same transaction](same-transaction.md).",
		Harmless: "if the handler was only slow. The repetition then uses no attempt, and the consumer gets more time " +
			"from then on.",
	})

	LimitOnDB = poolCode.add(Warning{
		Name:    "limit-on-db",
		Problem: "Inbox has removed a connection limit from ib.DB(), where it can block handlers, and applies it to the pool unless that has its own",
		Fix:     "call SetMaxOpenConns on the pool that is passed to inbox.New",

		Why: "`SetMaxOpenConns` was called on the handle that `ib.DB()` returns, often by an ORM's set-up code. " +
			"Handlers that already hold a transaction could wait for ever at that limit, so the inbox removed it.",
		Remedy:   "Set the limit on the pool that you pass to `inbox.New`.",
		Harmless: "if the pool's limit in the logged error is the limit that you want.",
	})

	EarlyUnlock = poolCode.add(Warning{
		Name:    "early-unlock",
		Problem: "Inbox saw a handler release a lock before the writes under it are committed, so the next holder can overwrite them",
		Fix:     "use a lock that ends with the transaction, such as pg_advisory_xact_lock or a row lock (FOR UPDATE)",
		Cause:   "the event commits only when the handler has returned",

		Why: "A handler took a session lock, such as `pg_advisory_lock` or `GET_LOCK`, wrote, and released the lock. " +
			"On a pool, the writes would be committed by then. In a handler they commit later, so the lock's next holder " +
			"can read the old rows.",
		Remedy:   "Use `pg_advisory_xact_lock` or a row lock (`FOR UPDATE`). Both last until the commit.",
		Harmless: "if the lock does not protect those writes.",
	})

	Serializable = poolCode.add(Warning{
		Name:    "serializable-handler",
		Problem: "Inbox now runs a handler at SERIALIZABLE, where its reads lock their rows, so other requests can wait or deadlock",
		Fix:     "move its reads before its first write or lock, or choose a level with WithConsumerTxOptions",
		Guess:   true,

		Why:      "On MySQL or MariaDB, a handler needs both current rows and gap locks or a stable view. The field `call_site` names the statement.",
		Remedy:   "See [isolation levels](mysql.md#isolation-levels).",
		Harmless: "if nothing else writes the rows that the handler reads.",
	})

	Polling = poolCode.add(Warning{
		Name:    "serializable-polling",
		Problem: "Inbox runs a handler at SERIALIZABLE, where a read that it keeps repeating blocks changes of its rows",
		Fix:     "if the handler waits for such a change, pass inbox.WithoutTx(ctx) to that read",
		Cause:   "the handler also has statements that READ COMMITTED could falsify",
		Guess:   true,

		Why: "On MySQL or MariaDB, a handler keeps repeating one read, so it seems to wait for another transaction's " +
			"commit. It has to run at SERIALIZABLE, where that read locks the rows, and so blocks the very change that it " +
			"waits for.",
		Remedy:   "Run the repeated read on the pool, with `inbox.WithoutTx(ctx)`.",
		Harmless: "if the handler repeats the read for another reason.",
	})

	OutdatedSnapshot = poolCode.add(Warning{
		Name:    "outdated-snapshot",
		Problem: "Inbox runs a handler at REPEATABLE READ as configured, where it may read older rows than it would on a pool",
		Fix:     "choose SERIALIZABLE with WithConsumerTxOptions, or set no level, so that the inbox chooses it",
		Cause:   "all plain reads of a transaction use the snapshot of its first read",

		Why: "On MySQL or MariaDB, your options set REPEATABLE READ, and a handler made a read for which its " +
			"transaction's snapshot may be too old. The same code on a pool would see newer commits. The inbox does not " +
			"override a level that you have set.",
		Remedy: "Remove the isolation level from `WithTxOptions` and `WithConsumerTxOptions`, or choose SERIALIZABLE " +
			"for this consumer. See [data layers](data-layers.md).",
		Harmless: "if the handler is written for one snapshot.",
	})

	PersistentConflicts = poolCode.add(Warning{
		Name:    "persistent-conflicts",
		Problem: "Inbox runs a consumer's transactions one at a time, because they keep causing deadlocks or serialization failures",
		Fix:     "use one lock order in all handlers, such as a parent row before its children, or set another isolation level with WithConsumerTxOptions",
		Cause:   "a handler keeps its locks until the event commits",

		Why: "A consumer's transactions have conflicted so often that the inbox has run them one at a time, in three " +
			"phases in a row. Each conflicting transaction is rolled back and repeated, so the conflicts cost throughput.",
		Remedy:   "Lock rows in the same order everywhere, or choose another isolation level for the consumer.",
		Harmless: "if the consumer keeps up with one transaction at a time.",
	})

	NoGoroutineIDs = poolCode.add(Warning{
		Name:    "no-goroutine-ids",
		Problem: "Inbox cannot tell goroutines apart with this version of Go, so handlers that call InTx or BeginTx may wait or fail",
		Fix:     "upgrade the inbox, or use a version of Go from docs/supported.md",

		Why: "The inbox reads a goroutine's id from the Go runtime, to tell a nested transaction from a concurrent " +
			"one. That does not work with the Go version of this build.",
		Remedy:   "Upgrade the inbox, or build with a [supported](supported.md) version of Go.",
		Harmless: "if handlers call neither `inbox.InTx` nor `BeginTx`.",
	})
)
