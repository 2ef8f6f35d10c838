//go:build incidents

package incidents_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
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
const (
	ordinary  = "ordinary"
	poisoned  = "poisoned"
	blocking  = "blocking"
	hanging   = "hanging"
	postponed = "postponed"
	slow      = "slow"
)

type mode int

const (
	underMiddleware mode = iota
	underAddHandler
	underSubscriber
)

var errPoison = errors.New("no such customer")

type spec struct {
	DSN, Schema, Broker string
	Handlers            []string
	Fixed               bool   // blocking events succeed
	Queue               string // a prefix of the queues' names
	Mode                mode
	Retries             int  // of the Retry middleware, a second apart
	SlowScrapes         bool // two of five scrapes time out
}

func queues(broker string) amqp.Config {
	c := amqp.NewDurableQueueConfig(broker)
	c.Publish.ConfirmDelivery = true
	c.Queue.Arguments = map[string]any{"x-expires": int32(10 * 60 * 1000)} // the broker is shared

	return c
}

// runService is the README's service with the metrics of docs/monitoring.md. It prints the address of the metrics.
func runService(s spec) error {
	registry, logger := prometheus.NewRegistry(), watermill.NopLogger{}
	m := must(metrics.New(registry, metrics.WithScrapeTimeout(time.Minute)))
	ib := must(inbox.New(must(sql.Open("postgres", s.DSN)), inbox.Postgres,
		inbox.WithTable(s.Schema+".inbox"), inbox.WithRetention(30*24*time.Hour), inbox.WithHooks(m.Hooks())))
	m.Watch(ib)

	publisher := must(amqp.NewPublisher(queues(s.Broker), logger))
	events := must(ib.Publisher("events", publisher))
	poisonQueue := must(middleware.PoisonQueueWithFilter(publisher, s.Schema+"poison", func(err error) bool { return errors.Is(err, errPoison) }))
	retry := middleware.Retry{MaxRetries: s.Retries, InitialInterval: time.Second, MaxInterval: time.Second, Multiplier: 1}

	router := message.NewDefaultRouter(logger)
	router.AddPlugin(ib.Plugin)

	if s.Mode == underMiddleware {
		router.AddMiddleware(poisonQueue)

		if s.Retries > 0 {
			router.AddMiddleware(retry.Middleware)
		}

		router.AddMiddleware(ib.Middleware, middleware.Timeout(time.Hour))
	}

	for _, name := range s.Handlers {
		handle := func(msg *message.Message) error {
			switch payload := string(msg.Payload); {
			case payload == poisoned:
				return errPoison
			case payload == blocking && !s.Fixed:
				return errors.New("no tax rate")
			case payload == postponed:
				return inbox.RetryAfter(msg.Context(), 20*time.Second, errors.New("not paid yet"))
			case payload == slow:
				time.Sleep(150 * time.Second)
			case payload == hanging:
				<-msg.Context().Done()
			}

			if _, err := ib.DB().ExecContext(msg.Context(), "INSERT INTO "+s.Schema+".invoices VALUES ($1)", msg.UUID); err != nil {
				return err
			}

			return events.Publish(s.Schema+"invoices", message.NewMessageWithContext(msg.Context(), watermill.NewUUID(), nil))
		}
		topic := s.Schema + s.Queue + name
		subscriber := must(amqp.NewSubscriber(queues(s.Broker), logger))

		switch s.Mode {
		case underMiddleware:
			router.AddConsumerHandler(name, topic, subscriber, handle)
		case underAddHandler:
			backoff := inbox.WithBackoff(15*time.Second, 15*time.Second)
			must(ib.AddConsumerHandler(router, name, topic, subscriber, handle, inbox.WithoutOrder(), backoff))
		case underSubscriber:
			stored := must(ib.Subscriber(name, subscriber, inbox.WithHandlerTimeout(5*time.Minute), inbox.WithConcurrency(16)))
			router.AddConsumerHandler(name, topic, stored, handle).AddMiddleware(ib.Middleware)
		}
	}

	exporter := promhttp.HandlerFor(registry, promhttp.HandlerOpts{})
	if s.SlowScrapes {
		exporter = withSlowScrapes(exporter)
	}

	go func() {
		<-router.Running()
		fmt.Println(httptest.NewServer(exporter).Listener.Addr())

		_ = process.UntilStopped()
		_ = router.Close()
	}()

	return router.Run(context.Background())
}

func withSlowScrapes(next http.Handler) http.Handler {
	var scrapes atomic.Int64

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		number := scrapes.Add(1)
		if number%5 >= 3 {
			<-r.Context().Done()

			return
		}

		next.ServeHTTP(w, r)
	})
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}

	return value
}
