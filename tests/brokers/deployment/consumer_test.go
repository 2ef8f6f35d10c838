package deployment

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// wiring is how the service adds the inbox to its handler.
type wiring string

const (
	withMiddleware wiring = "Middleware"
	withAddHandler wiring = "AddHandler"
	withoutKey     wiring = "Middleware without a key"
)

const (
	// meanWork is how long a handler takes on average. A burst lasts until the next burst, so most steps of a scenario meet
	// a running handler.
	meanWork = burstInterval / burst
	poolSize = 8
	// shortIdleLimit replaces the minute for which a frozen instance keeps its claims, except in the long form.
	shortIdleLimit = 20 * time.Second
)

// consumerSpec configures an instance of the consumer.
type consumerSpec struct {
	Route          route
	Wiring         wiring
	Instance       int
	DSN            string
	Inbox, Effects string // tables
}

// consume runs an instance until it is stopped, and then shuts it down as docs/shutdown.md describes.
func consume(spec consumerSpec) error {
	slog.SetDefault(slog.New(slog.NewTextHandler(os.Stderr, nil)))

	if !running.All() {
		timing.Set(nil, func(d *timing.Durations) { d.Idle = shortIdleLimit })
	}

	db, err := sql.Open("postgres", spec.DSN)
	if err != nil {
		return err
	}
	defer db.Close()

	db.SetMaxOpenConns(poolSize)
	db.SetMaxIdleConns(poolSize)

	ib, err := inbox.New(db, inbox.Postgres, inbox.WithTable(spec.Inbox))
	if err != nil {
		return err
	}

	router, err := spec.newRouter(ib)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(context.Background())
	upkeep, closed := make(chan error), make(chan error)

	go func() { upkeep <- ib.Run(ctx) }()
	go func() {
		<-router.Running()
		process.Ready()

		closed <- errors.Join(process.UntilStopped(), router.Close())
	}()

	if err = router.Run(ctx); err == nil {
		err = <-closed
	}

	cancel()

	return errors.Join(err, <-upkeep)
}

func (spec consumerSpec) newRouter(ib *inbox.Inbox) (*message.Router, error) {
	subscriber, err := spec.Route.preset().NewSubscriber(spec.Route.Topic) // as the consumer name, because a Kafka group spans topics
	if err != nil {
		return nil, err
	}

	onlyErrors := watermill.NewSlogLoggerWithLevelMapping(nil, map[slog.Level]slog.Level{slog.LevelInfo: slog.LevelDebug})

	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: 40 * time.Second}, onlyErrors)
	if err != nil {
		return nil, err
	}

	if spec.Wiring == withAddHandler {
		_, err = ib.AddConsumerHandler(router, "billing", spec.Route.Topic, subscriber, spec.newHandler(ib))

		return router, err
	}

	router.AddMiddleware(ib.Middleware)
	router.AddConsumerHandler("billing", spec.Route.Topic, subscriber, spec.newHandler(ib))

	return router, nil
}

func (spec consumerSpec) newHandler(ib *inbox.Inbox) message.NoPublishHandlerFunc {
	db := ib.DB()

	return func(msg *message.Message) error {
		var e event
		if err := json.Unmarshal(msg.Payload, &e); err != nil {
			return err
		}

		work := meanWork/2 + rand.N(meanWork) // inside the statement, where the end of the message's context interrupts it

		_, err := db.ExecContext(msg.Context(),
			"INSERT INTO "+spec.Effects+" (account, number, published, instance) SELECT $1, $2, $3, $4 FROM pg_sleep($5)",
			accountOf(msg), e.Number, e.Published, spec.Instance, work.Seconds())

		return err
	}
}
