// Package inbox makes Watermill handlers process each event effectively once, with any at-least-once broker.
//
// Brokers deliver some events more than once: after a Kafka rebalance, a RabbitMQ redelivery, a NATS ack timeout, or
// when an outbox relay crashes between publishing an event and marking it as published. An inbox writes the event's id
// to a table, in the same database transaction as the handler's changes, and the message is acked after the commit. An
// event whose id is already in the table is skipped.
//
//	ib, err := inbox.New(db, inbox.Postgres, inbox.WithRetention(14*24*time.Hour))
//	...
//	err = ib.Migrate(ctx)
//	...
//	events, err := ib.Publisher("events", publisher)
//	...
//	repo, bus := NewRepository(ib.DB()), NewEventBus(events)
//	router.AddMiddleware(poisonQueue, retry.Middleware, ib.Middleware) // last
//	go ib.Run(ctx)
//
// [Inbox.Middleware] runs each handler in a transaction. Statements of [Inbox.DB] and messages of [Inbox.Publisher] join
// that transaction through the message's context, and [TxFromContext] returns it. The service keeps its own retries,
// order and poison queue.
//
// As an optional second step, [Inbox.AddHandler] lets the inbox retry failed messages and keep dead letters. The package
// cqrsinbox does the same for Watermill's CQRS processors.
//
// # Long handlers
//
// A transaction that stays open during a slow call occupies a connection, and keeps the broker waiting for its ack. For
// such handlers, wrap the broker's subscriber with [Inbox.Subscriber]. It stores events, acks them at once, and
// dispatches them to the same router, with leases, retries and dead letters. The handler makes the slow call first, and
// then writes in [InTx], which completes the event in the same transaction.
//
//	subscriber, err = ib.Subscriber("mailer", subscriber)
//
// # Guarantees
//
// A handler's transactional writes are committed exactly once for each consumer, source and event id, as long as the
// event's record is retained. This holds with concurrent redeliveries, several processes, crashes at any point, and
// after a move to another broker. No message is acked before the commit. If anything fails, the record of the event is
// rolled back with the transaction, and the next delivery calls the handler again.
//
// Messages that a handler returns or gives to [Inbox.Publisher] are published after the commit, at least once and always
// with the same UUIDs, even if the process dies in between. An event without a usable id is an error.
//
// # Limits
//
// Effects outside the transaction, such as an e-mail or a payment, happen each time the handler runs. Pass the event's
// key as the idempotency key ([KeyOf]), or return a message and make the call in a handler of its own. Events with
// different ids are different events, even if they mean the same: add a unique business key to your own tables where
// that matters. The inbox cannot help with messages that are acked before the middleware runs. docs/rules.md lists the
// rules that the inbox cannot enforce.
//
// # Event ids
//
// An event is identified by its consumer (the router's handler name), its source and its id, see [Event]. By default
// the source and the id come from the metadata "event_source" and "event_id", falling back to the CloudEvents
// attributes and then to the topic and the message's UUID. Ids are compared byte by byte, in the form of a 16-byte key
// ([KeyOf]). Producers should use UUIDv7 or ULID: keys are then ordered by time.
//
// # Errors
//
// If the middleware returns an error, the router nacks the message. Errors of the handler are returned unchanged. The
// inbox's own errors begin with "inbox:" and name the event. Use errors.Is to recognise [ErrNoEventID],
// [ErrNoConsumer], [ErrAlreadyAcked], [ErrInFlight], [ErrLeaseLost], [ErrTooOld] and [ErrNotMigrated]. Errors and log
// lines never contain payloads. Warnings and errors go to [log/slog.Default], unless [WithLogger] is set.
package inbox
