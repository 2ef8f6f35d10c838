//go:build incidents

package incidents_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http/httptest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/metrics"
	"github.com/watermill-inbox/inbox/tests/internal/process"
)

const serviceVariable = "INBOX_TEST_INCIDENTS_SERVICE"

// A payload says what happens to its event.
const ordinary, poisoned, blocking, hanging = "ordinary", "poisoned", "blocking", "hanging"

var errPoison = errors.New("no such customer")

type spec struct {
	DSN, Schema, Broker string
	Handlers            []string
	Fixed               bool // blocking events succeed
}

func queues(broker string) amqp.Config {
	c := amqp.NewDurableQueueConfig(broker)
	c.Queue.Arguments = map[string]any{"x-expires": int32(10 * 60 * 1000)} // the broker is shared

	return c
}

// runService is the README's service with the metrics of docs/monitoring.md. It prints the address of the metrics.
func runService(s spec) error {
	registry, logger := prometheus.NewRegistry(), watermill.NopLogger{}
	m := must(metrics.New(registry, metrics.WithScrapeTimeout(time.Minute)))
	ib := must(inbox.New(must(sql.Open("postgres", s.DSN)), inbox.Postgres,
		inbox.WithTable(s.Schema+".inbox"), inbox.WithRetention(14*24*time.Hour), inbox.WithHooks(m.Hooks())))
	m.Watch(ib)

	publisher := must(amqp.NewPublisher(queues(s.Broker), logger))
	events := must(ib.Publisher("events", publisher))
	poisonQueue := must(middleware.PoisonQueueWithFilter(publisher, s.Schema+"poison", func(err error) bool { return errors.Is(err, errPoison) }))
	retry := middleware.Retry{MaxRetries: 2, InitialInterval: time.Second, MaxInterval: time.Second, Multiplier: 1}

	router := message.NewDefaultRouter(logger)
	router.AddMiddleware(poisonQueue, retry.Middleware, ib.Middleware, middleware.Timeout(time.Hour))
	router.AddPlugin(ib.Plugin)

	for _, name := range s.Handlers {
		router.AddConsumerHandler(name, s.Schema+name, must(amqp.NewSubscriber(queues(s.Broker), logger)), func(msg *message.Message) error {
			switch payload := string(msg.Payload); {
			case payload == poisoned:
				return errPoison
			case payload == blocking && !s.Fixed:
				return errors.New("no tax rate")
			case payload == hanging:
				<-msg.Context().Done()
			}

			if _, err := ib.DB().ExecContext(msg.Context(), "INSERT INTO "+s.Schema+".invoices VALUES ($1)", msg.UUID); err != nil {
				return err
			}

			return events.Publish(s.Schema+"invoices", message.NewMessageWithContext(msg.Context(), watermill.NewUUID(), nil))
		})
	}

	go func() {
		<-router.Running()
		fmt.Println(httptest.NewServer(promhttp.HandlerFor(registry, promhttp.HandlerOpts{})).Listener.Addr())

		_ = process.UntilStopped()
		_ = router.Close()
	}()

	return router.Run(context.Background())
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}

	return value
}
