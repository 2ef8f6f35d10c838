package advice

// Warnings about the order of middlewares.
var (
	RetryInside = middlewareOrder.add(Warning{
		Name:    "retry-inside",
		Problem: "Inbox found Retry inside its transaction, where failed attempts cannot always be undone",
		Fix:     "add Retry before ib.Middleware, or use ib.AddHandler",

		Why: "Watermill's `Retry` was added after `ib.Middleware`, so all its attempts share one transaction, which " +
			"keeps its locks during the backoff. The inbox undoes each failed attempt with a savepoint, but cannot do so " +
			"if `Timeout` runs between the inbox and `Retry`. The writes of a failed attempt are then committed.",
		Remedy: "Add `Retry` before `ib.Middleware`, so that each attempt gets a new transaction. Under " +
			"`ib.AddHandler`, every middleware runs outside the transaction.",
		Harmless: "if the handler writes nothing before it fails.",
	})

	PoisonQueueInside = middlewareOrder.add(Warning{
		Name:    "poison-queue-inside",
		Problem: "Inbox found PoisonQueue inside its transaction, where it hides failures",
		Fix:     "add PoisonQueue before ib.Middleware, or use ib.AddHandler",

		Why: "Watermill's `PoisonQueue` was added after `ib.Middleware`, where it turns the handler's error into a " +
			"success. The inbox detects this and rolls back, but the detection depends on details of Watermill. Without " +
			"it, a failed event would be committed with its partial writes.",
		Remedy: "Add `PoisonQueue` before `ib.Middleware`.",
	})

	IgnoreErrorsInside = middlewareOrder.add(Warning{
		Name:    "ignore-errors-inside",
		Problem: "Inbox found IgnoreErrors inside its transaction, which commits the partial writes of a failed handler",
		Fix:     "add IgnoreErrors before ib.Middleware, or use ib.AddHandler",

		Why: "Watermill's `IgnoreErrors` was added after `ib.Middleware`, so the inbox takes an ignored error for a " +
			"success. It commits whatever the handler wrote before the error, and records the event as processed.",
		Remedy: "Add `IgnoreErrors` before `ib.Middleware`. The failed attempt is then rolled back, and its message is " +
			"still acked.",
		Harmless: "if the handler returns the ignored errors only before its first write.",
	})

	UnknownInside = middlewareOrder.add(Warning{
		Name:    "unknown-middleware-inside",
		Problem: "Inbox does not know a middleware of this Watermill version that runs inside its transaction",
		Fix:     "if the middleware retries or hides errors, add it before ib.Middleware, or use ib.AddHandler",

		Why: "A middleware from Watermill's own package runs between `ib.Middleware` and the handler, and is newer " +
			"than this version of the inbox. If it retries or hides errors, the partial writes of a failed call are " +
			"committed.",
		Remedy:   "Move such a middleware before `ib.Middleware`, or upgrade the inbox.",
		Harmless: "if the middleware calls the handler once and returns its error.",
	})

	Deduplicator = middlewareOrder.add(Warning{
		Name:    "deduplicator",
		Problem: "Inbox found Deduplicator on a handler, which drops the retries of failed messages",
		Fix:     "remove Deduplicator",

		Why: "Watermill's `Deduplicator` remembers a message before the handler has succeeded. After a failure it " +
			"acks the redelivery without calling the handler, so the event is lost.",
		Remedy: "Remove `Deduplicator` from the handler and from its router. The inbox already skips duplicates.",
	})

	Requeuer = middlewareOrder.add(Warning{
		Name:    "requeuer",
		Problem: "Inbox deduplicates Watermill's requeuer, which then drops an event that fails twice",
		Fix:     "give the requeuer its own router, or use ib.AddHandler instead of ib.Middleware on the router",

		Why: "The handler of Watermill's `requeuer` component runs under `ib.Middleware`, usually because it shares " +
			"the service's router. When an event reaches the poison queue for the second time, the inbox skips it as a " +
			"duplicate, and the event is never put back.",
		Remedy: "Run the requeuer on a router without the inbox, or register your handlers with `ib.AddHandler` and " +
			"remove `ib.Middleware` from the router.",
	})

	AlreadyAcked = middlewareOrder.add(Warning{
		Name:    "already-acked",
		Problem: "Inbox cannot handle a message that is already acked or nacked",
		Fix:     "remove InstantAck, and leave the ack to the router",

		Why: "The message was acked or nacked before it reached the inbox, usually by Watermill's `InstantAck`. The " +
			"inbox returns `ErrAlreadyAcked` without calling the handler, and the broker does not redeliver an acked " +
			"message.",
		Remedy: "Remove `InstantAck` and any `msg.Ack()` in a middleware. Publish the affected events again.",
	})

	EarlyAck = middlewareOrder.add(Warning{
		Name:    "early-ack",
		Problem: "Inbox saw a message acked before its commit",
		Fix:     "leave the ack to the router",
		Cause:   "a handler calls Ack, or InstantAck runs inside the inbox",

		Why: "The message was acked while its transaction was still open. The broker has then forgotten the message, " +
			"so a crash or a failed commit loses the event.",
		Remedy: "Remove `msg.Ack()` from the handler, and `InstantAck` from the router. The router acks after the " +
			"commit.",
		Harmless: "if the service may lose an event.",
	})
)
