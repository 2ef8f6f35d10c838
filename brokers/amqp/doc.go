// Package amqp provides a Watermill subscriber that can keep many messages of a RabbitMQ queue in flight, and finds
// ids for messages whose producer does not use Watermill.
//
// # Presets
//
// Start with [NewDurableSubscriber] and [NewDurablePublisher], which need no further configuration:
//
//	sub, err := amqp.NewDurableSubscriber("amqp://guest:guest@localhost/", "billing")
//	pub, err := amqp.NewDurablePublisher("amqp://guest:guest@localhost/")
//
// The rest of this page describes the underlying subscriber, with the defaults of [NewSubscriber].
//
// # Many messages in flight
//
// Watermill's subscriber delivers the next message only after the previous one was acked, whatever its Qos says.
// [NewSubscriber] takes the same configuration and does the same, until an option asks for more ([WithPrefetch]):
//
//	queue := wmamqp.GenerateQueueNameTopicNameWithSuffix("billing") // the queue of this consumer
//	sub, err := amqp.NewSubscriber(wmamqp.NewDurablePubSubConfig(uri, queue), logger, amqp.WithPrefetch(256))
//
// It works with any handler, with or without an inbox. Like Watermill's subscriber, it delivers at least once.
//
// # Queues
//
// Each consumer of a topic needs its own queue. With NewDurableQueueConfig, all consumers share one queue, and each
// receives only some of the messages. Subscribe logs a message if its queue has other consumers, but it cannot tell
// whether they are instances of the same service. RabbitMQ confirms and drops messages that are published before a
// queue exists; call SubscribeInitialize to create the queue in advance, also for a poison topic.
//
// Only a preset notices a deleted exchange. Its user needs the configure permission on the exchange in RabbitMQ 4.2.6,
// and any permission in later versions.
//
// # Ordering
//
// By default, each instance handles its messages one at a time, in the order of delivery. With [WithOrderingKey],
// messages with the same key are handled sequentially, and different keys concurrently. To keep the queue's order
// across instances, give every message the same non-empty key.
//
// # Acks and nacks
//
// Each message is acked individually, on the channel that delivered it. If the channel or the connection is lost, the
// contexts of its messages are cancelled, later acks have no effect, and the server redelivers the unacked messages.
//
// A nacked message is requeued after 100 ms, which counts towards the queue's delivery limit. With NoRequeueOnNack it
// is dead-lettered at once. If the queue's arguments name no dead-letter exchange, a message that the inbox has refused
// stays in this process instead. A message that cannot be unmarshaled is nacked. A quorum queue without a delivery limit
// requeues a message behind all other messages.
//
// A nacked message with an ordering key is retried in this process instead, so that it stays first when another
// consumer takes over. The same holds with WithPrefetch(1) and x-single-active-consumer. The subscriber counts these
// retries against the x-delivery-limit in Config.Queue.Arguments, and then rejects the message. If that argument is
// missing, it starts to requeue after 25 minutes, so that a limit from a policy takes effect. The key then waits up to
// 5 s for each redelivery.
//
// # Shutdown
//
// Calling Close or cancelling the context of Subscribe cancels the consumer and requeues undispatched messages. Running
// handlers have 30 s to finish, and their contexts are cancelled after 10 s. With a key or one call at a time,
// the consumer keeps its messages until the handlers have finished, and then requeues them in order for the next active
// consumer. Before RabbitMQ 4.3, this requeuing counts towards the delivery limit of a quorum queue. The queue that
// the preset creates never reaches its limit.
//
// # Clusters
//
// The URL may be a comma-separated list with a URL for each node. All URLs must have the same scheme and vhost. The
// nodes are tried in order, for 10 s each unless the URL sets connection_timeout. After a lost connection, the next
// node is tried first.
//
// # Consumer timeout
//
// If a message stays unacked for longer than the server's consumer_timeout, 30 minutes by default, the server closes
// the channel or, since RabbitMQ 4.3, cancels the consumer. The subscriber then consumes on a new channel.
//
// Since RabbitMQ 4.3, only quorum queues have that timeout, and it breaks the order across instances. A preset with
// [WithOrderingKey] therefore raises it to almost 25 days, whatever the server, a policy or the queue sets, unless it
// finds that the queue lacks x-single-active-consumer. A hung instance then keeps its messages until it is stopped.
// With [NewSubscriber], set x-consumer-timeout to 2147483647 in Config.Consume.Arguments.
//
// # Producers that do not use Watermill
//
// Watermill's marshaler takes a message's UUID from a header that its own publisher sets, so messages of other
// producers have none. It also rejects messages with a non-string header, which RabbitMQ adds when it dead-letters a
// message or a quorum queue redelivers it. Such messages never reach the handler. Use [Marshaler] instead:
//
//	config := wmamqp.NewDurablePubSubConfig(uri, queue)
//	config.Marshaler = amqp.Marshaler{}
//	sub, err := amqp.NewSubscriber(config, logger) // or Watermill's
//
// Marshaler uses the message-id property as the UUID, which the inbox takes as the event's id by default, unless there
// is a header "event_id" or a CloudEvents id; see [MessageID]. For a message without any id, the inbox returns
// inbox.ErrNoEventID. AMQP has no coordinates that could serve as an id: a delivery tag identifies only one delivery.
// Messages of Watermill's own publisher are unmarshaled as usual.
//
// # Message ids
//
// A message-id must be the same each time the producer publishes the event, and unique among the events of its source.
// By default the source is the topic. If several producers that number their messages share a queue, each must send
// its name in the header "event_source".
//
// # Dead letters
//
// RabbitMQ keeps the message-id and the headers of a dead-lettered message, but the message arrives under a different
// topic. The inbox therefore treats it as a new event, unless the event names its source. Move dead letters back to
// their original queue instead of consuming them under that topic.
package amqp
