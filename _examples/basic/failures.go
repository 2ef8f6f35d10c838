package main

import (
	"database/sql"
	"log"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
)

// newFailureRouter records the payments in the poison topic. It has no inbox, which would skip a second handler's copy
// of an event, and no poison queue, which would feed its own topic. Its subscriber needs its own queue: on a queue
// that it shares with the shop, it would also take healthy orders.
func newFailureRouter(db *sql.DB, env environment) *message.Router {
	retry := middleware.Retry{MaxRetries: 10, InitialInterval: time.Second, MaxInterval: time.Second, Multiplier: 1}

	record := func(msg *message.Message) error {
		var p payment
		if err := marshaler.Unmarshal(msg, &p); err != nil {
			log.Printf("the poisoned message %q is no payment", msg.UUID)

			return nil //nolint:nilerr // a retry cannot help
		}

		const insert = `INSERT INTO failures (handler, reference) VALUES ($1, $2) ON CONFLICT DO NOTHING`
		_, err := db.ExecContext(msg.Context(), insert, msg.Metadata.Get(middleware.PoisonedHandlerKey), p.Reference)

		return err
	}

	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(retry.Middleware)
	router.AddConsumerHandler("failures", topic("poison"), must(env.subscriber("failures")), record)

	return router
}
