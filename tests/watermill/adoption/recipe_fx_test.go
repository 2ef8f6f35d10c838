package adoption_test

import (
	"context"
	"database/sql"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"go.uber.org/fx"

	"github.com/watermill-inbox/inbox"
)

func withInbox() fx.Option {
	var ib *inbox.Inbox

	return fx.Options(
		fx.Decorate(func(lc fx.Lifecycle, pool *sql.DB, pub message.Publisher) (_ *sql.DB, _ message.Publisher, err error) {
			if ib, err = inbox.New(pool, inbox.Postgres, inbox.WithRetention(14*24*time.Hour)); err != nil {
				return nil, nil, err
			}

			upkeep, stop := context.WithCancel(context.Background())
			lc.Append(fx.StartStopHook(ib.Migrate, stop))
			lc.Append(fx.StartHook(func() { go func() { _ = ib.Run(upkeep) }() }))

			pub, err = ib.Publisher("events", pub)

			return ib.DB(), pub, err
		}),
		fx.Decorate(func(router *message.Router, _ *sql.DB) *message.Router { // asking for the *sql.DB creates ib first
			router.AddMiddleware(ib.Middleware)

			return router
		}),
	)
}
