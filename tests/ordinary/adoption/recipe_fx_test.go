package adoption_test

import (
	"database/sql"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"go.uber.org/fx"

	"github.com/watermill-inbox/inbox"
)

// withInbox gives a service's modules the inbox's database and publisher.
func withInbox(service ...fx.Option) fx.Option {
	return fx.Options(
		fx.Provide(func(pool *sql.DB) (*inbox.Inbox, error) {
			return inbox.New(pool, inbox.Postgres)
		}),
		fx.Module("inbox", // fx allows one decorator per type and module
			fx.Decorate((*inbox.Inbox).DB),
			fx.Decorate(func(ib *inbox.Inbox, pub message.Publisher) (message.Publisher, error) {
				return ib.Publisher("events", pub)
			}),
			fx.Module("migration", fx.Invoke(migrateInbox)), // runs before the service starts
			fx.Module("router", fx.Invoke(setUpRouter)),     // runs before handlers add their own middlewares
			fx.Module("service", service...),
		),
	)
}

// setUpRouter is the only place that adds middlewares to the router, because their order matters.
func setUpRouter(router *message.Router, ib *inbox.Inbox) {
	router.AddMiddleware(
		inbox.FailuresOnly(nil), // or with your poison queue
		middleware.Retry{MaxRetries: 3}.Middleware,
		ib.Middleware,
		middleware.Timeout(30*time.Second),
		inTransaction(ib.DB()), // if the service has such a middleware
	)
	router.AddPlugin(ib.Plugin)
}

func migrateInbox(lc fx.Lifecycle, ib *inbox.Inbox) {
	lc.Append(fx.StartHook(ib.Migrate))
}
