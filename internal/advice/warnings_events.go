package advice

// Failures of single events.
var (
	DeadLetter = failedEvents.add(Warning{
		Name:    "dead-letter",
		Problem: "Inbox stored a message as a dead letter",
		Fix:     "fix the cause, then requeue it",

		Why: "The inbox has given up on a message, and keeps it in the database. The event ran out of attempts, was " +
			"rejected, or could not be accepted, for example because it has no id. The logged error is the reason.",
		Remedy:   "Fix the cause and run `inbox requeue KEY`, or discard the event. See [dead letters](dead-letters.md).",
		Harmless: "if the handler rejected the event on purpose.",
	})

	BlockingDeadLetter = failedEvents.add(Warning{
		Name:    "blocking-dead-letter",
		Problem: "Inbox stored a message as a dead letter, which blocks its ordering key",
		Fix:     "requeue or discard it",

		Why: "An event has become a dead letter under `WithStrictOrder`. Later messages with its ordering key wait " +
			"until you resolve it, while other keys continue.",
		Remedy: "Requeue the dead letter after a fix, or discard it. See [order](order.md).",
	})

	LostAfterAck = failedEvents.add(Warning{
		Name:    "lost-after-ack",
		Problem: "Inbox lost an event, because its handler acked the message and then failed",
		Fix:     "leave the ack to the router, and publish the event again",

		Why: "The handler called `msg.Ack()`, and the attempt then failed. The transaction is rolled back, and the " +
			"broker will not deliver the message again.",
		Remedy: "Remove the call, and have the producer send the logged event again.",
	})

	LostAfterCommit = failedEvents.add(Warning{
		Name:    "lost-after-commit",
		Problem: "Inbox has lost the rest of an event, because its handler committed the transaction and then failed",
		Fix:     "complete the event by hand, and remove COMMIT, DDL or the procedure's own transaction from the handler",

		Why: "The handler ended the inbox's transaction with `COMMIT`, or on MySQL with DDL or a procedure that " +
			"commits, and failed later. The event counts as processed although only a part of its work is done.",
		Remedy: "Do the remaining work by hand, and remove the statement that commits. See [same " +
			"transaction](same-transaction.md).",
	})

	LostOutputs = failedEvents.add(Warning{
		Name:    "lost-outputs",
		Problem: "Inbox has lost the messages of an event, because a handler committed the transaction",
		Fix:     "publish them by hand, and remove COMMIT, DDL or the procedure's own transaction from the handler",

		Why: "A handler committed the inbox's transaction itself, and the inbox then failed to save the messages " +
			"that belong to the event. A redelivery is skipped, so they are never published.",
		Remedy: "Publish the event's messages by hand, and remove the statement that commits.",
	})

	LostBeforeHandler = failedEvents.add(Warning{
		Name:    "lost-before-handler",
		Problem: "Inbox lost an event that InTx had completed before its handler ran",
		Fix:     "fix the middleware, then forget the event and publish it again",

		Why: "A middleware in front of `ib.Middleware` called `inbox.InTx`, which completed the event. The inbox " +
			"then failed to replace that record with a dead letter, so the event looks processed although its handler " +
			"never ran.",
		Remedy: "Add that middleware after `ib.Middleware`. Then call `ib.Forget` for the event, and publish it again.",
	})

	HandlerTimedOut = failedEvents.add(Warning{
		Name:    "handler-timed-out",
		Problem: "Inbox abandoned a handler that timed out",
		Fix:     "find out where it hangs, or raise WithHandlerTimeout",

		Why: "A call exceeded `WithHandlerTimeout`. The inbox cancelled its context, rolled back its transaction, " +
			"and counted a failed attempt. The goroutine runs on until the handler returns.",
		Remedy:   "Find the slow call, and pass the message's context to it. Raise the timeout if the work needs longer.",
		Harmless: "if it is rare, and a retry succeeds.",
	})

	TooManyAbandoned = failedEvents.add(Warning{
		Name:    "too-many-abandoned",
		Problem: "Inbox starts no more handlers until abandoned handlers return",
		Fix:     "restart the process, and make the handler honour its context",

		Why: "At least 100 handlers have timed out and still not returned. Go cannot end their goroutines, so the " +
			"subscription stops dispatching to protect the process's memory.",
		Remedy: "Take a goroutine dump, and restart the process. Make the blocking call return when its context ends.",
	})

	CrashSuspects = failedEvents.add(Warning{
		Name:    "crash-suspects",
		Problem: "Inbox runs messages one at a time, because their leases expired",
		Fix:     "find out why the process died",

		Why: "The leases of these stored messages have expired, so the process that handled them has probably died. " +
			"One of the messages may be the cause. The inbox runs each alone, so that only the culprit becomes a dead " +
			"letter.",
		Remedy:   "Look for a panic or an out-of-memory kill in the previous process.",
		Harmless: "if the process was killed for an unrelated reason.",
	})

	NewerMessage = failedEvents.add(Warning{
		Name:    "newer-message",
		Problem: "Inbox skipped a stored message that needs a newer version",
		Fix:     "upgrade this process",

		Why: "A newer version of the inbox stored this message in a format that this process cannot read. The " +
			"message is postponed by a minute.",
		Remedy:   "Upgrade this process.",
		Harmless: "during a rolling upgrade, because a new process takes the message.",
	})

	UnsavedStep = failedEvents.add(Warning{
		Name:    "unsaved-step",
		Problem: "Inbox could not save the result of a step, so the next attempt would repeat the call",
		Fix:     "check the database",

		Why: "The function of `inbox.Once` succeeded, but its result could not be written to the database. The " +
			"handler continues with the result. If this attempt fails, the next attempt calls the function again.",
		Remedy: "Fix the logged error. Pass an idempotency key to the external service, as [payments](payments.md) " +
			"shows.",
		Harmless: "if the attempt commits.",
	})

	SlowStep = failedEvents.add(Warning{
		Name:    "slow-step",
		Problem: "Inbox could not save the result of a step in time, and tries again if the handler's transaction rolls back",
		Fix:     "check the database, and the locks on its table of steps",

		Why: "Saving the result of `inbox.Once` took too long, for example because it waited for a lock. The handler " +
			"continues with the result, which a crash before the end of the attempt would lose.",
		Remedy:   "Look for long transactions that lock the table of steps, and for an exhausted pool.",
		Harmless: "if the attempt commits, or if no `unsaved-step` follows.",
	})

	UnpublishedOutputs = failedEvents.add(Warning{
		Name:    "unpublished-outputs",
		Problem: "Inbox could not publish the messages of a processed event and will retry",
		Fix:     "check the publisher",

		Why: "The event is committed, but the publisher failed to send its messages. They are saved, and the inbox " +
			"sends them later without calling the handler again.",
		Remedy:   "Check the broker and the logged error. See [outputs](outputs.md).",
		Harmless: "if the broker comes back.",
	})

	ResendFailed = failedEvents.add(Warning{
		Name:    "resend-failed",
		Problem: "Inbox could not publish saved messages and will retry",
		Fix:     "check the publisher, and see `inbox status`",

		Why: "`ib.Run` found messages that earlier attempts have not published, and failed to send them too. It " +
			"keeps trying, and logs only the first failure in a row.",
		Remedy:   "Check the publisher. `inbox status` shows the messages that wait.",
		Harmless: "if the broker comes back.",
	})

	HookPanicked = failedEvents.add(Warning{
		Name:    "hook-panicked",
		Problem: "Inbox hook panicked",
		Fix:     "fix it. The event is not affected",

		Why:      "A function of `WithHooks` panicked, and the inbox recovered. The event's outcome stays as it was.",
		Remedy:   "Fix the hook. The field `stack` has the stack trace.",
		Harmless: "for the event. Only the hook's own work, such as a metric, is missing.",
	})

	AfterCommitPanicked = failedEvents.add(Warning{
		Name:    "after-commit-panicked",
		Problem: "Inbox AfterCommit function panicked",
		Fix:     "fix it. The event is not affected",

		Why: "A function passed to `inbox.AfterCommit` panicked. The event is committed, and the function is not " +
			"called again.",
		Remedy: "Fix the function with the help of the field `stack`, and make up for its work.",
	})

	UncorrectedAttempts = failedEvents.add(Warning{
		Name:    "uncorrected-attempts",
		Problem: "Inbox could not correct the number of attempts",
		Fix:     "requeue the message if it becomes a dead letter too early",

		Why: "The deprecated crash guard counts an attempt before it starts, and takes the count back unless the " +
			"handler fails. That correction failed, so the event has one attempt too many on record.",
		Remedy:   "Requeue the event if it becomes a dead letter.",
		Harmless: "if the event succeeds.",
	})

	ImpossibleState = failedEvents.add(Warning{
		Name:    "impossible-state",
		Problem: "Inbox found an attempt in an impossible state",
		Fix:     "report this as a bug",

		Why: "An internal check of the inbox has failed.",
		Remedy: "Check the outcome of the logged event, and [report the " +
			"bug](https://github.com/watermill-inbox/inbox/issues) with the logged error.",
	})
)
