// Package cqrsinbox adds an inbox to Watermill's CQRS processors. Replace the processor's constructor, and keep its
// configuration and handlers:
//
//	processor, err := cqrsinbox.NewEventProcessor(ib, router, config)
//
// Each handler, or each group of handlers, then works like a handler of [inbox.Inbox.AddConsumerHandler] with the same
// name and options. Unmarshaling and OnHandle run inside the transaction. A message of a type that the handler does not
// accept opens no transaction. Handlers and groups that [inbox.WithoutHandlers] names work as they do without the
// inbox.
//
// A PoisonQueue on the router takes a failed message before the inbox can retry it. Skip it, Retry and Timeout for
// these handlers:
// https://github.com/watermill-inbox/inbox/blob/main/docs/dead-letters.md#keep-the-routers-middlewares
//
// For commands whose senders wait for a result, see [NewRequestProcessor].
package cqrsinbox
