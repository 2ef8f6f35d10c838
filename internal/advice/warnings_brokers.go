package advice

// Failures that concern any broker.
var (
	SubscriberStopped = brokerFailures.add(Warning{
		Name:    "subscriber-stopped",
		Problem: "Inbox subscriber is stopping, because the broker's subscriber has stopped",
		Fix:     "find out why, and subscribe again",

		Why: "The broker's subscriber closed its channel while the inbox's subscription was still running. That " +
			"subscription ends too, and dispatches no more stored messages.",
		Remedy:   "Look for an earlier error of the broker's client, and restart the service.",
		Harmless: "at shutdown, if the broker's subscriber is closed first.",
	})

	BrokerLost = brokerFailures.add(Warning{
		Name:    "broker-lost",
		Problem: "The subscription has lost its broker, and keeps trying",
		Fix:     "check the broker if it does not recover",

		Why: "A subscription has lost its connection, its channel or its place in the consumer group. It reconnects " +
			"by itself, and the broker redelivers the unacked messages.",
		Remedy:   "Check the broker if `broker-still-lost` follows.",
		Harmless: "during a restart or a failover of the broker.",
	})

	BrokerStillLost = brokerFailures.add(Warning{
		Name:    "broker-still-lost",
		Problem: "The subscription still receives no messages",
		Fix:     "check the broker, the network and the credentials",

		Why: "A subscription has not recovered since `broker-lost`. It keeps trying, and repeats this line once a " +
			"minute.",
		Remedy: "Remove the cause in the logged error, such as an unreachable host or refused credentials.",
	})

	UnreadableMessage = brokerFailures.add(Warning{
		Name:    "unreadable-message",
		Problem: "Cannot unmarshal message, trying again",
		Fix:     "check the unmarshaler and the producer",

		Why: "The unmarshaler returned an error, so the message reached neither the inbox nor the handler. The " +
			"subscriber treats it as nacked.",
		Remedy: "Use an unmarshaler that accepts the producer's format, or remove the message from the broker. See " +
			"[brokers](brokers.md).",
	})

	PrefetchStalled = brokerFailures.add(Warning{
		Name:    "prefetch-stalled",
		Problem: "A failing message and the later messages of its ordering key fill the prefetch window, which stops all keys",
		Fix:     "fix the failure, or use step 2 (ib.AddHandler), which stores the failed message and lets the other keys continue",

		Why: "A subscriber has a limited number of unacked messages. All of them have failed, or wait behind a " +
			"failed message with the same ordering key, so the broker sends no others.",
		Remedy:   "Fix the handler's error, or register the handler with `ib.AddHandler`. See [order](order.md).",
		Harmless: "if the failing message soon succeeds.",
	})
)
