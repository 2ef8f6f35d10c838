package advice

// The module brokers/amqp logs these entries by name, through package bridge.
var (
	_ = rabbitMQ.add(Warning{
		Name:    "rabbitmq-weak-queue",
		Problem: "Using an existing queue that weakens a guarantee",
		Fix:     "set a policy, or drain and delete the queue so that the preset creates its own",

		Why: "The queue already existed, with arguments that can drop or reorder messages, such as a delivery limit, " +
			"a TTL or a length limit. The logged error lists them.",
		Remedy:   "Set a policy or a dead-letter exchange, or move to a new queue. See [RabbitMQ](rabbitmq.md).",
		Harmless: "if a policy already removes the risk. AMQP does not show policies, so the line remains.",
	})

	_ = rabbitMQ.add(Warning{
		Name:    "rabbitmq-delivery-limit",
		Problem: "RabbitMQ drops a failing message now, unless the queue has a higher delivery limit or a dead-letter exchange",
		Fix:     "republish the message, and set a policy",

		Why: "The subscriber nacked a message that seems to have reached the queue's delivery limit. It cannot see " +
			"policies, so the real limit may differ.",
		Remedy: "Publish the message again if it is gone. Set a policy with `delivery-limit: -1`, or a dead-letter " +
			"exchange.",
		Harmless: "if the queue has a higher limit or a dead-letter exchange.",
	})

	_ = rabbitMQ.add(Warning{
		Name:    "rabbitmq-requeued",
		Problem: "Requeuing a failing message, which a quorum queue may reorder or drop",
		Fix:     "fix the handler, and use NewDurableSubscriber or set x-delivery-limit in Config.Queue.Arguments",

		Why: "To keep the order, the subscriber retries a failed message without returning it to the queue. This " +
			"message has failed for so long that the subscriber had to return it after all, to a queue whose delivery " +
			"limit it does not know.",
		Remedy:   "Fix the handler's error, or let `ib.AddHandler` store failed messages.",
		Harmless: "if the order does not matter, and the queue has no delivery limit.",
	})

	_ = rabbitMQ.add(Warning{
		Name:    "rabbitmq-queue-recreated",
		Problem: "Created the queue again, without its messages",
		Fix:     "republish the messages that it had or missed",

		Why: "The queue was deleted while the subscriber was running. Its messages are lost, and so are those that " +
			"were published before it was back.",
		Remedy: "Publish the events of that period again. The inbox skips those that it has processed.",
	})

	_ = rabbitMQ.add(Warning{
		Name:    "rabbitmq-exchange-recreated",
		Problem: "Created the exchange again",
		Fix:     "restore its other bindings, and republish the messages that were sent meanwhile",

		Why: "The exchange was deleted while the subscriber was running. The subscriber has created it again, and " +
			"binds only its own queue.",
		Remedy:   "Bind the other queues again, and resend the messages of that period.",
		Harmless: "if every consumer uses the preset, and the publishers retried their failed messages.",
	})

	_ = rabbitMQ.add(Warning{
		Name:    "rabbitmq-consume-failed",
		Problem: "Cannot consume, trying again",
		Fix:     "check the queue and the user's permissions",

		Why: "The subscriber could not resume consuming, for a reason other than the network, such as a missing " +
			"queue or permission. It keeps trying, and logs each new reason.",
		Remedy:   "Restore the queue or the permission that the logged error names.",
		Harmless: "if the subscriber recovers.",
	})

	_ = rabbitMQ.add(Warning{
		Name:    "rabbitmq-cancel-failed",
		Problem: "Cannot cancel consumer",
		Fix:     "check the connection if this repeats",

		Why: "A subscription was ending, and could not tell the server to stop its deliveries. The server requeues " +
			"the unacked messages when the channel closes.",
		Remedy:   "Check the connection if this repeats.",
		Harmless: "at shutdown.",
	})

	_ = rabbitMQ.add(Warning{
		Name:    "rabbitmq-close-failed",
		Problem: "Cannot close channel",
		Fix:     "check the connection if this repeats",

		Why: "The subscriber could not close a channel that it no longer uses. Its unacked messages return to the " +
			"queue at the latest when the connection ends.",
		Remedy:   "Check the connection if this repeats.",
		Harmless: "at shutdown, or after a lost connection.",
	})
)
