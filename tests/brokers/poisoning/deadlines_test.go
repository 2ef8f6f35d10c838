package poisoning_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmhttp "github.com/ThreeDotsLabs/watermill-http/v2/pkg/http"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/go-chi/chi"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func work(msg *message.Message, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-msg.Context().Done():
		return msg.Context().Err()
	}
}

// copying gives the router copies. When a caller hangs up, watermill-http reads the message's context, which is a data
// race with any middleware that sets a context, such as Timeout.
type copying struct{ message.Subscriber }

func (c copying) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	in, err := c.Subscriber.Subscribe(ctx, topic)
	out := make(chan *message.Message)

	go func() {
		defer close(out)

		for msg := range in {
			copied := msg.CopyWithContext()
			out <- copied

			go func() {
				select {
				case <-copied.Acked():
					msg.Ack()
				case <-copied.Nacked():
					msg.Nack()
				}
			}()
		}
	}()

	return out, err
}

// NServiceBus.AzureServiceBus 167
func TestWebhooksThatWaitForThePoolAreNotPoisoned(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	db := testdb.OpenWithEffects(t, testdb.PQ)
	db.SetMaxOpenConns(5)

	s, mux := fixture.NewShop(t, db), chi.NewRouter()

	sub, err := wmhttp.NewSubscriber("", wmhttp.SubscriberConfig{Router: mux}, nil)
	require.OK(t, err)

	s.Start(t, copying{sub}, "/orders", func(msg *message.Message) error {
		return errors.Join(work(msg, 500*time.Millisecond), s.Write(msg.Context(), msg.UUID))
	})

	server := httptest.NewServer(mux)
	defer server.Close()

	caller, ids := &http.Client{Timeout: 3 * time.Second}, running.Numbered("order-%d", 90) // the last wait for over three deadlines

	require.OK(t, running.Concurrently(len(ids), func(i int) error {
		for began := time.Now(); time.Since(began) < require.Patience; {
			request, _ := http.NewRequest(http.MethodPost, server.URL+"/orders", nil)
			request.Header.Set(wmhttp.HeaderUUID, ids[i])

			response, err := caller.Do(request)
			if err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK {
				return nil
			}
		}

		return errors.New("a caller has given up")
	}))

	require.Equal(t, "poisoned", running.UUIDs(s.Poisoned()), nil)
	db.RequireOnce(t, ids...)
}

// NServiceBus.Transport.AzureServiceBus 1043
func TestAHungHandlerOnWatermillSQLIsPoisonedOnce(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	db, topics := testdb.OpenWithEffects(t, testdb.PQ), testdb.Open(t, testdb.MySQL).DB
	db.SetDuration(t, "Grace", time.Second)
	db.SetDuration(t, "Overtime", time.Second)

	pub, sub := clients.SQLPublisher(t, topics), clients.SQLSubscriber(t, topics, 2*time.Second)
	require.OK(t, pub.Publish("orders", message.NewMessage("hangs", []byte("{}")), message.NewMessage("healthy", []byte("{}"))))

	s := fixture.NewShop(t, db)
	s.Start(t, sub, "orders", func(msg *message.Message) error {
		if msg.UUID == "hangs" {
			return work(msg, time.Hour)
		}

		return s.Write(msg.Context(), msg.UUID)
	})

	require.Eventually(t, "the topic continues", func() bool { return len(db.Effects(t)) > 0 })
	require.Equal(t, "poisoned", running.UUIDs(s.Poisoned()), []string{"hangs"})
}

// startHanging runs a handler that hangs, behind the middlewares that arrange returns and the inbox.
func startHanging(
	t *testing.T, sub message.Subscriber, topic string, result error,
	arrange func(poisonQueue message.HandlerMiddleware) []message.HandlerMiddleware,
) (poisoned func() []*message.Message) {
	s, router, poisonTopic := fixture.New(t, testdb.Open(t, testdb.SQLite)), running.NewRouter(t), running.NewPubSub(t)

	poisonQueue, err := middleware.PoisonQueue(poisonTopic, "poison")
	require.OK(t, err)

	router.AddMiddleware(append(arrange(poisonQueue), middleware.Retry{MaxRetries: 1}.Middleware, s.Inbox.Middleware)...)
	router.AddConsumerHandler("billing", topic, sub, func(msg *message.Message) error {
		<-msg.Context().Done()

		return result
	})
	running.Run(t, router)

	return running.Collect(t, poisonTopic, "poison")
}

func TestATimeoutInFrontOfThePoisonQueuePoisonsAtOnce(t *testing.T) {
	t.Parallel()

	orders := running.NewBroker()
	poisoned := startHanging(t, orders, "orders", context.DeadlineExceeded, func(poisonQueue message.HandlerMiddleware) []message.HandlerMiddleware {
		return []message.HandlerMiddleware{middleware.Timeout(2 * time.Second), inbox.FailuresOnly(poisonQueue)}
	})

	orders.Deliver(t, message.NewMessageWithContext(t.Context(), "order", nil))
	require.Equal(t, "poisoned", running.UUIDs(poisoned()), []string{"order"})
}

// The guide says to keep the plain poison queue where nothing redelivers.
func TestThePlainPoisonQueueKeepsAStoppedEventOnCoreNATS(t *testing.T) {
	t.Parallel()

	topic, core := "orders-"+watermill.NewShortUUID(), wmnats.JetStreamConfig{Disabled: true}

	// Subscribe does not wait for the server, so a message from another connection could arrive first, and be dropped.
	conn, _ := clients.NATS(t, servers.Addr(t, "nats"))

	sub, err := wmnats.NewSubscriberWithNatsConn(conn, wmnats.SubscriberSubscriptionConfig{JetStream: core, AckWaitTimeout: time.Second}, nil)
	require.OK(t, err)

	pub, err := wmnats.NewPublisherWithNatsConn(conn, wmnats.PublisherPublishConfig{
		JetStream: core, Marshaler: &wmnats.NATSMarshaler{}, SubjectCalculator: wmnats.DefaultSubjectCalculator,
	}, nil)
	require.OK(t, err)

	poisoned := startHanging(t, sub, topic, nil, func(poisonQueue message.HandlerMiddleware) []message.HandlerMiddleware {
		return []message.HandlerMiddleware{poisonQueue}
	})

	require.OK(t, pub.Publish(topic, message.NewMessage("order", nil)))
	require.Eventually(t, "the event is poisoned", func() bool { return len(poisoned()) == 1 })
}
