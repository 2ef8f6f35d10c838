package advice

// Warnings about handlers behind a subscriber of the inbox.
var (
	NoTransaction = subscribers.add(Warning{
		Name:    "no-transaction",
		Problem: "Inbox has no record of an acked event, and would handle a redelivery again",
		Fix:     "use Inbox.Middleware or InTx, or remove WithStoreOnFailure",
		Cause:   "the handler used no transaction and did not return ErrSkip",

		Why: "With `WithStoreOnFailure`, a message that succeeds at once is recorded only by the handler's " +
			"transaction. This handler acked an event, and has not used a transaction since it subscribed, so nothing " +
			"deduplicates its events.",
		Remedy: "Add `ib.Middleware` to the handler, or end the handler with `inbox.InTx`. Return `inbox.ErrSkip` for " +
			"an event that it ignores.",
		Harmless: "if the handler only ignored this event, and uses a transaction for the others.",
	})

	SecondInTx = subscribers.add(Warning{
		Name:    "second-intx",
		Problem: "Inbox refused a second InTx in one call of a handler",
		Fix:     "put all writes into one InTx",

		Why: "Without `ib.Middleware`, the first `inbox.InTx` of a handler commits and completes the event. A second " +
			"transaction could be lost in a crash, so the inbox returned an error and did not run its function.",
		Remedy: "Put all writes into a single `inbox.InTx`, or add `ib.Middleware`, under which each `InTx` is a " +
			"savepoint.",
	})

	InTxOutsideHandler = subscribers.add(Warning{
		Name:    "intx-outside-handler",
		Problem: "Inbox refused an InTx outside the handler",
		Fix:     "move it into the handler",

		Why: "A middleware called `inbox.InTx` before or after the handler's transaction. That call would complete " +
			"the event without the handler's work, so the inbox returned an error and did not run its function.",
		Remedy: "Move the call into the handler. A middleware can write separately through `ib.DB()` with " +
			"`inbox.WithoutTx`.",
	})

	LateNack = subscribers.add(Warning{
		Name:    "late-nack",
		Problem: "Inbox does not repeat a message that was nacked after InTx or the middleware had completed its event",
		Fix:     "if the handler returns messages, it needs Inbox.Middleware, which keeps them until they are published",

		Why: "A message was nacked after its event had been committed: the handler returned an error after " +
			"`inbox.InTx`, an outer middleware failed, or the router could not publish the returned messages. The event " +
			"counts as processed, so whatever failed is not retried.",
		Remedy:   "Make `inbox.InTx` the handler's last step. A handler that returns messages needs `ib.Middleware`.",
		Harmless: "if the work that failed after the commit is optional.",
	})

	SecondSubscription = subscribers.add(Warning{
		Name:    "second-subscription",
		Problem: "Inbox has a second subscription of a consumer to a topic, and each event goes to only one of them",
		Fix:     "give each handler a Subscriber of its own",
		Cause:   "each handler needs its own consumer name; use WithConcurrency for parallelism",

		Why: "This inbox has two subscriptions with the same consumer name and topic. They share one set of records " +
			"and stored messages, so two different handlers would each miss some events.",
		Remedy: "Call `ib.Subscriber` once for each handler, with a consumer name of its own. For parallel calls of one " +
			"handler, use `WithConcurrency`.",
		Harmless: "if both subscriptions run the same handler, for example to drain an old queue.",
	})

	NoHandlerTimeout = subscribers.add(Warning{
		Name:    "no-handler-timeout",
		Problem: "Inbox has a long-running handler that may hang",
		Fix:     "set WithHandlerTimeout",
		Guess:   true,

		Why: "A handler has neither acked nor nacked its message for about ten times the lease, and has no timeout. " +
			"The inbox keeps waiting, so a handler that hangs blocks its message and its ordering key until the process " +
			"ends.",
		Remedy: "Set `WithHandlerTimeout` above the handler's longest run. A goroutine dump shows where the handler " +
			"waits.",
		Harmless: "if the handler really needs that long, or is waiting for the end of a database outage.",
	})

	OwnCopy = subscribers.add(Warning{
		Name:    "own-copy",
		Problem: "Inbox refused to publish a copy of the handled event to its own topic, because the consumer would skip the copy as a duplicate",
		Fix:     "give the copy a new id, or return inbox.RetryAfter",
		Guess:   true,

		Why: "A handler published a message with the id of its own event to the topic that it reads, usually to try " +
			"again later. The consumer would skip that message, so `Publish` returned an error. The inbox compares topic " +
			"names, and cannot always tell two brokers apart.",
		Remedy: "Return `inbox.RetryAfter` to handle the event later, or give the copy a new id. If the topic is on " +
			"another broker, publish with `inbox.WithoutTx`.",
	})

	UnkeptOutputs = subscribers.add(Warning{
		Name:    "unkept-outputs",
		Problem: "Inbox cannot keep the messages that a handler returns after InTx, so a crash or a failed publish loses them",
		Fix:     "add Inbox.Middleware to the handler",
		Cause:   "the handler has a publish topic",

		Why: "A handler with a publish topic calls `inbox.InTx` without `ib.Middleware`. `InTx` completes the event " +
			"before the handler returns its messages, so they are not saved with it.",
		Remedy:   "Add `ib.Middleware`, or publish through `ib.Publisher` inside `InTx`.",
		Harmless: "if the handler never returns messages.",
	})

	PoisonQueueInFront = subscribers.add(Warning{
		Name:    "poison-queue-in-front",
		Problem: "Inbox found PoisonQueue in front of a handler that the inbox retries, so backoff, RetryAfter and dead letters do nothing",
		Fix:     "remove PoisonQueue from this handler, and return inbox.Reject for permanent errors",

		Why: "Watermill's `PoisonQueue` took a failed message and acked it. The inbox therefore neither retries the " +
			"event nor keeps it as a dead letter.",
		Remedy: "Remove `PoisonQueue` from this handler and its router, and use the inbox's [dead " +
			"letters](dead-letters.md).",
		Harmless: "if you want every failure in the poison queue at once. A `PoisonQueueWithFilter` can also cause this " +
			"line, until it has left a first failure to the inbox.",
	})

	NoBreaker = subscribers.add(Warning{
		Name:    "no-breaker",
		Problem: "Inbox sees every event fail, and all will become dead letters if that lasts",
		Fix:     "fix the cause, and add Watermill's CircuitBreaker, so that an outage of a dependency uses no attempts",

		Why: "Twenty different events of a consumer have failed in a row, so a dependency is probably down, or the " +
			"handler is broken. The inbox keeps storing new messages, and each of them uses up its attempts.",
		Remedy: "Fix the logged error, and requeue any dead letters. With Watermill's `CircuitBreaker`, messages wait " +
			"during the next outage. See [dead letters](dead-letters.md).",
		Harmless: "if the failures end before the events run out of attempts.",
	})

	Overtaken = subscribers.add(Warning{
		Name:    "overtaken",
		Problem: "Inbox handled a message before an earlier message that waits for its retry",
		Fix:     "to keep the order, pass WithStoreOnFailure with WithOrderingKey, or use a preset with an ordering key; if the order does not matter, pass WithoutOrder",
		Cause:   "the messages have no ordering key",

		Why: "A message failed and was stored for a retry, and a later message was handled meanwhile. The messages " +
			"have no ordering key, so the inbox does not know whether they belong together.",
		Remedy:   "Give related messages an [ordering key](order.md).",
		Harmless: "if the order does not matter. Pass `WithoutOrder` to say so.",
	})

	ReplacedContext = subscribers.add(Warning{
		Name:    "replaced-context",
		Problem: "Inbox cannot handle stored messages whose context a subscriber decorator or a middleware has replaced",
		Fix:     "derive the new context from msg.Context(), copy messages with CopyWithContext, and requeue the dead letters",

		Why: "Only its context connects a stored message to its attempt. A decorator or a middleware has replaced " +
			"that context, for example with `context.Background()` or through `msg.Copy()`. The handler is not called, " +
			"and every attempt fails.",
		Remedy: "Derive each new context from `msg.Context()`, and copy messages with `CopyWithContext`. Then requeue " +
			"the dead letters.",
	})

	LostValue = subscribers.add(Warning{
		Name:    "lost-value",
		Problem: "Inbox cannot store a context value that a handler reads, so stored messages and retries lack it",
		Fix:     "derive it from the message's metadata in a middleware, or use Inbox.Middleware without the inbox's subscriber",

		Why: "A handler read a context value that the broker's subscriber, or a decorator of that subscriber, has " +
			"set. The inbox stores a message without such values, so a retry runs without it. The logged error has the " +
			"types of the key and the value.",
		Remedy: "Put the data into the message's metadata, and set the context value in a router middleware, which runs " +
			"for every attempt.",
		Harmless: "if the handler works correctly without the value, as with most values for tracing and logging.",
	})

	ForgottenFailure = subscribers.add(Warning{
		Name:    "forgotten-failure",
		Problem: "Inbox forgets a failed event, because its handler or an outer middleware acked the message",
		Fix:     "use the subscriber's retries and dead letters instead, or give the requeuer a Delay of a few seconds",

		Why: "An attempt failed, but the handler or a middleware such as `IgnoreErrors` or `PoisonQueue` acked the " +
			"message. The inbox does not retry the event, and keeps no record of it, so that it can be delivered again.",
		Remedy: "Let the error reach the inbox, which retries the event. If Watermill's `requeuer` puts such messages " +
			"back, give it a `Delay` of a few seconds.",
		Harmless: "if you drop or move failed messages on purpose.",
	})
)
