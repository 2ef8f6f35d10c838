package inbox

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/inspect"
	"github.com/watermill-inbox/inbox/internal/core/chain"
	"github.com/watermill-inbox/inbox/internal/core/plugin"
	"github.com/watermill-inbox/inbox/internal/ops/schema"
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
