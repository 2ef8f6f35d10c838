package inbox

import (
	"context"
	"fmt"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/inspect"
	"github.com/watermill-inbox/inbox/internal/core/chain"
	"github.com/watermill-inbox/inbox/internal/core/plugin"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/ops/upkeep"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Plugin does the background work of [Inbox.Run] while a router runs any handler. Add it to every router that uses the
// inbox:
//
//	router.AddPlugin(ib.Plugin)
//
// When the router stops, the plugin records which outputs have been published before the router's Run returns.
// Close the database afterwards. A message that the plugin is resending at that moment may go out again later.
//
// A database that does not answer delays the router's start by about 10 s, and its end by up to 4 s. The delays of
// several inboxes' plugins add up, so with [Pick], call Run for each inbox instead.
//
// The plugin also tells the inbox the names of the router's handlers, including handlers that are added later. The
// process then reports these consumers before their first message, and publishes waiting messages only for its own
// consumers. A consumer that [WithConsumer] names is known from its first message.
//
// If the inbox's tables do not exist, Plugin logs and returns [ErrNotMigrated], and the router does not start. An
// unavailable database and a pending migration are not errors.
//
// The router's Run and RunHandlers also fail if a handler under the inbox has a setting that loses events, such as
// watermill-nats's subscriber without ManualAck; see [Refusals]. So do they if a service with another schema has one of
// the router's consumers in the default table, see [WithTable].
//
// [Refusals]: https://github.com/watermill-inbox/inbox/blob/main/docs/warnings.md#refusals
func (ib *Inbox) Plugin(r *message.Router) error {
	ctx, cancel := context.WithTimeout(context.Background(), ib.db.Timing.ProbeTimeout)
	defer cancel()

	err := schema.For(ib.db).CheckMigrated(ctx)
	if store.LacksTables(err) {
		// The error is also logged, because `go router.Run(ctx)` drops it, and `<-router.Running()` then hangs.
		advice.UnmigratedUpkeep.Log(ib.logger, err, watermill.LogFields{"table": ib.tables.Ledger.String()})

		return fmt.Errorf("inbox: Plugin: %s: %w", ib.tables.Ledger, err)
	}

	isSilent := ctx.Err() != nil // ownAtStart would wait for the database a second time
	check := ib.start.Router(r, ib.ownAtStart(r, isSilent))
	noteHandlers := ib.routers.Add(r)

	inspect.AddMiddleware(r, chain.Innermost)

	return inspect.OnStart(r, func(handlers []inspect.Handler) error {
		noteHandlers(handlers)
		chain.KeepInnermost(r, handlers)

		return check(handlers)
	})
}

// newRouters returns the set of routers that have [Inbox.Plugin]. The set calls [Inbox.Run] while a router runs.
func (ib *Inbox) newRouters() *plugin.Routers {
	return &plugin.Routers{Grace: ib.db.Timing.Resign, Concurrent: ib.batching > 1, Work: func(ctx context.Context) {
		_ = ib.Run(ctx) // Run logs its own error
	}}
}

// Run performs background maintenance, called the upkeep, until ctx is done, and then returns nil. It deletes old
// events ([WithRetention]) and dead letters ([WithDeadLetterRetention]), manages partitions ([WithPartitioning]), and
// calls [Hooks].Stale for events that are not processed 10 minutes after they were received.
//
// [Inbox.Plugin] calls Run for a router. Call it yourself in each process that handles events without a router.
//
// Only one process at a time runs the upkeep, under a lease in the database. If it dies, another takes over within
// 15 s. Failures are logged once and retried with backoff. The only error is [ErrNotMigrated], if the tables are
// missing at the start; it is logged as well. If they only lack a migration, Run waits for it.
//
// Every process that calls Run also writes a heartbeat every 3 s, see [Inbox.Processes]. Wait for Run to return before
// the process exits, so that it is listed as stopped instead of silent.
//
// Run also publishes the messages of [Inbox.Publisher] that have waited for 30 s without a redelivery of their event,
// if this process runs their consumer. Without Inbox.Plugin, it also publishes the messages that the same main package
// has saved, unless a live process runs their consumer or the program was built from a list of files, as by `go build
// main.go`. With [WithConsumer], a process may publish them only after it has received an event of their consumer.
//
// With [WithOutbox], Run also checks once that the outbox tables belong to this PostgreSQL cluster.
func (ib *Inbox) Run(ctx context.Context) error {
	if ib.upkeepWarning != nil {
		ib.upkeepWarning.Stop()
	}

	var background sync.WaitGroup
	defer background.Wait()

	ctx, cancel := context.WithCancel(store.InBackground(ctx))
	defer cancel()

	background.Go(func() { ib.relay.Run(ctx) })

	if ib.outbox != nil {
		background.Go(func() { ib.warnOfStalledOutbox(ctx) })
	}

	if err := ib.upkeep.Run(ctx); err != nil {
		return fmt.Errorf("inbox: upkeep of %s: %w", ib.tables.Ledger, err)
	}

	return nil
}

// newUpkeep connects the upkeep to the hooks and to the heartbeat. Every process that calls [Inbox.Run] runs the
// function in the field Beside. Only the process that holds the upkeep's lease also runs the function in Leading.
func (ib *Inbox) newUpkeep() *upkeep.Upkeep {
	u := &upkeep.Upkeep{
		DB:                  ib.db,
		Logger:              ib.logger,
		Registry:            ib.registry,
		Retention:           ib.retention,
		DeadLetterRetention: ib.deadLetterRetention,
		Upkept: func(ctx context.Context, duty string, err error) {
			if ib.hooks.Upkept != nil {
				ib.reporter.CallHook(func() { ib.hooks.Upkept(ctx, duty, err) })
			}
		},
		Beside:   ib.heartbeat.Run,
		Leading:  func(ctx context.Context) { ib.heartbeat.Lead(ctx, operator.For(ib.db).Backlog) },
		Archived: withRecovery(ib.reporter, ib.hooks.Archived),
		Purged:   withRecovery(ib.reporter, ib.hooks.Purged),
		Purging:  withRecovery(ib.reporter, ib.hooks.Purging),
		Stale: func(ctx context.Context, entries []operator.Entry) {
			withRecovery(ib.reporter, ib.hooks.Stale)(ctx, entriesOf(entries))
		},
	}
	if ib.archive != nil {
		u.Archive = func(ctx context.Context, entries []operator.Entry) error {
			return ib.archive(ctx, entriesOf(entries))
		}
	}

	return u
}
