package advice

// These warnings name what changes when the inbox takes over a handler's retries.
var (
	PauseWithoutOrder = subscribers.add(Warning{
		Name:    "pause-without-order",
		Problem: "Inbox stores messages without an ordering key during a pause, and will handle them in any order after it",
		Fix:     "give the messages an ordering key, or declare with WithoutOrder that their order does not matter",
		Cause:   "stored messages are handled concurrently, and beside new messages",
		Why: "A paused consumer keeps storing and acking its messages. When it resumes, the stored messages run in parallel, " +
			"and new messages from the broker do not wait for them.",
		Remedy: "Give the messages an [ordering key](order.md) before the next pause. A key does not apply to messages that are " +
			"already stored. To keep the broker's order without a key, stop the service instead of pausing it.",
		Harmless: "if the order of events does not matter.",
	})

	ConcurrentCalls = subscribers.add(Warning{
		Name:    "concurrent-calls",
		Problem: "Inbox runs several calls of a handler at once, although its subscriber has delivered one message at a time",
		Fix:     "make the handler safe for concurrent use and pass WithoutOrder, or give all of its messages the same ordering key",
		Cause:   "stored messages are handled beside new messages",
		Guess:   true,
		Why: "Retries and other stored messages run beside each other, and beside the message from the broker. The inbox " +
			"assumes a sequential subscriber because no two of its messages have overlapped so far.",
		Remedy: "Protect the memory that the handler's calls share, and lock the rows that they both change. Then pass " +
			"`WithoutOrder()`. One [ordering key](order.md) for all messages also keeps the calls apart, but a failed message then holds up all others.",
		Harmless: "if the handler is already safe for concurrent use, as it must be with a preset or several partitions.",
	})

	OrderingKeyStoresAll = subscribers.add(Warning{
		Name:    "ordering-key-stores-all",
		Problem: "Inbox stores every message of a handler before its first attempt, because the handler has an ordering key of its own",
		Fix:     "add WithStoreOnFailure to store only failed messages",
		Cause:   "WithOrderingKey turns off the WithStoreOnFailure that AddHandler otherwise includes",
		Why: "`ib.AddHandler` stores only failed messages by default. With `WithOrderingKey` alone, it stores and acks each " +
			"message first, which costs more writes per event and moves the backlog from the broker to the database.",
		Remedy:   "Pass `WithStoreOnFailure()` together with `WithOrderingKey`. The order is kept either way.",
		Harmless: "if you want each message stored first, for example to ack it before a deadline.",
	})
)
