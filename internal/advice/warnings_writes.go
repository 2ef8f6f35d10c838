package advice

// Warnings about writes and messages that miss the event's transaction.
var (
	PoolWrite = missedTransaction.add(Warning{
		Name:    "pool-write",
		Problem: "Inbox saw a handler write to a sql.DB outside its transaction, so a retry repeats the write",
		Fix:     "use ib.DB() or TxFromContext, or pass inbox.WithoutTx(ctx) if that is intended",
		Guess:   true,

		Why: "A handler called `Exec` or `BeginTx` on a plain `*sql.DB` with the message's context, and never used " +
			"the event's transaction. The inbox sees the call, but neither the statement nor its database. A write there " +
			"commits by itself, and each further attempt repeats it.",
		Remedy: "Build the repository on `ib.DB()`, or use the transaction from `inbox.TxFromContext`. See [data " +
			"layers](data-layers.md).",
		Harmless: "if the call only reads, or if the write is idempotent. For a deliberate write, such as to another " +
			"database, pass `inbox.WithoutTx(ctx)`.",
	})

	WriteWithoutContext = missedTransaction.add(Warning{
		Name:    "write-without-context",
		Problem: "Inbox saw a handler write without its context, so each attempt repeats the write",
		Fix:     "pass msg.Context() to the statement, or inbox.WithoutTx(msg.Context()) if that is intended",

		Why: "A handler sent a statement to `ib.DB()` with a context that does not come from the message, such as " +
			"`context.Background()`, or through a method without a context. The statement ran on the pool, so a rollback " +
			"does not undo it. The field `call_site` has the file and line.",
		Remedy: "Pass `msg.Context()` down to the statement: use `ExecContext` instead of `Exec`, and " +
			"`db.WithContext(ctx)` with GORM.",
		Harmless: "if the write should survive a rollback. Say so with `inbox.WithoutTx(msg.Context())`.",
	})

	ReadWithoutContext = missedTransaction.add(Warning{
		Name:    "read-without-context",
		Problem: "Inbox saw a handler read without its context, so the read misses the handler's own writes",
		Fix:     "pass msg.Context() to the statement, or inbox.WithoutTx(msg.Context()) if that is intended",
		Guess:   true,

		Why: "A handler that may already have written read a table through `ib.DB()` without the message's context. " +
			"The read ran on another connection, where those writes are not visible yet. The inbox does not check whether " +
			"they concern the same rows.",
		Remedy:   "Pass `msg.Context()` to the query at the logged `call_site`.",
		Harmless: "if the query does not depend on the handler's writes.",
	})

	WriteWithoutTx = missedTransaction.add(Warning{
		Name:    "write-without-tx",
		Problem: "Inbox saw a write outside the event's transaction, which each attempt repeats",
		Fix:     "write inside inbox.InTx or under Inbox.Middleware, or use inbox.WithoutTx",
		Cause:   "a write through Inbox.DB may not happen exactly once",

		Why: "A handler behind `ib.Subscriber` wrote through `ib.DB()` while it had no transaction: outside " +
			"`inbox.InTx`, and without `ib.Middleware`. The write committed at once, and a retry runs it again.",
		Remedy:   "Move the write into `inbox.InTx`, or add `ib.Middleware` to the handler.",
		Harmless: "if the write is idempotent, or should happen in each attempt. Mark it with `inbox.WithoutTx`.",
	})

	WriteInOtherInbox = missedTransaction.add(Warning{
		Name:    "write-in-other-inbox",
		Problem: "Inbox.DB does not join the transaction of another inbox, so each attempt repeats this write",
		Fix:     "use the DB of the handler's inbox, or inbox.WithoutTx",
		Cause:   "a write through Inbox.DB may not happen exactly once",

		Why: "Two inboxes share a pool, and a handler of the first wrote through `ib.DB()` of the second. That " +
			"handle joins only its own inbox's transactions, so the write committed separately.",
		Remedy:   "Give the repository the `ib.DB()` of the inbox that runs the handler.",
		Harmless: "if the write should be independent of the event, which `inbox.WithoutTx` makes explicit.",
	})

	WriteInOnce = missedTransaction.add(Warning{
		Name:    "write-in-once",
		Problem: "Inbox saw a write inside inbox.Once, which a failed attempt undoes and the next attempt skips",
		Fix:     "write after Once has returned",
		Cause:   "a write through Inbox.DB may not happen exactly once",

		Why: "The function passed to `inbox.Once` wrote in the event's transaction. The result of `Once` survives a " +
			"rollback, and the write does not. The next attempt gets the saved result without calling the function, so " +
			"the write is lost.",
		Remedy: "Make only the external call inside `Once`. Return the data, and write it afterwards.",
	})

	PublishWithoutContext = missedTransaction.add(Warning{
		Name:    "publish-without-context",
		Problem: "Inbox saw a handler publish without its context, so each attempt publishes again, before the commit",
		Fix:     "give the message msg.Context(), or inbox.WithoutTx(msg.Context()) if that is intended",

		Why: "A handler published a message through `ib.Publisher`, and the message's context does not come from the " +
			"handled message. The message went out immediately, even if the attempt was then rolled back. The field " +
			"`call_site` points to the code.",
		Remedy: "Call `out.SetContext(msg.Context())` before `Publish`, or pass `msg.Context()` to the CQRS bus. See " +
			"[outputs](outputs.md).",
		Harmless: "if the message should go out in every attempt. Give it `inbox.WithoutTx(msg.Context())` then.",
	})

	PublishWithoutTx = missedTransaction.add(Warning{
		Name:    "publish-without-tx",
		Problem: "Inbox saw a message published outside the event's transaction, where an attempt can repeat it and a crash can lose it",
		Fix:     "publish inside inbox.InTx or under Inbox.Middleware, or use inbox.WithoutTx",

		Why: "A handler behind `ib.Subscriber` used `ib.Publisher` outside `inbox.InTx`, and has no `ib.Middleware`. " +
			"A message from before `InTx` goes out in every attempt, and a message from after it is lost if the process " +
			"dies first.",
		Remedy:   "Publish inside `inbox.InTx`, or add `ib.Middleware` to the handler.",
		Harmless: "if the receivers tolerate repeated and missing messages.",
	})

	PublishInOtherInbox = missedTransaction.add(Warning{
		Name:    "publish-in-other-inbox",
		Problem: "Inbox.Publisher does not join the transaction of another inbox, so each attempt repeats a message",
		Fix:     "use the Publisher of the handler's inbox, or inbox.WithoutTx",

		Why: "A handler used the `ib.Publisher` of a different inbox. That publisher cannot save the message in the " +
			"handler's transaction, so it sent the message before the commit.",
		Remedy: "Use the publisher of the inbox that runs the handler, or [chain the publishers](recipes.md) of both " +
			"inboxes.",
		Harmless: "if the message should not wait for the commit.",
	})

	EarlyRequest = missedTransaction.add(Warning{
		Name:    "early-request",
		Problem: "Inbox publishes a handler's request before the commit, so each attempt repeats it and its receiver cannot see the handler's writes",
		Fix:     "send it with inbox.WithoutTx if that is intended",

		Why: "A handler sent a request of Watermill's `requestreply` component through `ib.Publisher`. The handler " +
			"would wait for ever for the reply to a request that is held until the commit, so the inbox sent the request " +
			"immediately.",
		Remedy: "Publish a command that needs no reply, or confirm the early request with `inbox.WithoutTx(ctx)`. See " +
			"[request and reply](request-reply.md).",
		Harmless: "if the receiver tolerates a repeated request, and does not need the handler's writes.",
	})

	EarlyReply = missedTransaction.add(Warning{
		Name:    "early-reply",
		Problem: "Inbox saw a request answered before its commit",
		Fix:     "give the backend a Publisher from ib.Publisher, or use cqrsinbox.NewRequestProcessor with cqrsinbox.Replies",
		Guess:   true,

		Why: "A command handler of Watermill's `requestreply` component succeeded without leaving a reply with the " +
			"inbox, so its backend has probably sent the reply itself. The caller can then hear of a success that is " +
			"rolled back, and a repeated request gets no reply.",
		Remedy:   "Build the backend on a publisher from `ib.Publisher`. See [request and reply](request-reply.md).",
		Harmless: "if the backend writes its reply in the event's transaction by other means.",
	})
)
