package pages_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestEachPageOnEachDatabase(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "shows a dead letter, and the forms change it", func(t *testing.T, db *testdb.DB) {
		s := newSite(t, db)
		s.bury(t, "e1")

		shows := func(path, want string) {
			t.Helper()
			require.Contains(t, get(s, path), want)
		}

		for path, want := range map[string]string{
			"": "billing", "consumer?name=billing": "declined", "dead": "declined", "event?id=e1&payload=1": "<h2>Payload",
			"search?error=DECLINED": "1 match.", "blocked": "<h1>Blocked ordering keys", "unpublished": "No messages wait",
			"processes": "<h1>Processes", "upkeep": "<h1>Upkeep",
		} {
			shows(path, want)
		}

		shows(submit(t, s, "pause", formOf(get(s, "consumer?name=billing"), "pause")), "Pause set")
		shows(submit(t, s, "resume", formOf(get(s, "consumer?name=billing"), "resume")), "Pause…")
		shows(submit(t, s, "requeue", formOf(get(s, "dead"), "requeue")), "1 event requeued.")
		shows("events", ">e1</a>")
		shows(submit(t, s, "erase", formOf(get(s, "event?id=e1"), "erase")), "1 event erased.")
	})
}

// lostAck withholds the ack of its first message, and hands that message to the test instead.
type lostAck struct {
	message.Subscriber

	unacked chan *message.Message
}

func (s lostAck) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	received, err := s.Subscriber.Subscribe(ctx, topic)
	if err != nil {
		return nil, err
	}

	passed := make(chan *message.Message)

	go func() {
		defer close(passed)

		isFirst := true

		for msg := range received {
			if isFirst {
				s.unacked <- msg

				msg, isFirst = msg.CopyWithContext(), false
			}

			select {
			case passed <- msg:
			case <-ctx.Done():
			}
		}
	}()

	return passed, nil
}

// The broker delivers the unacked message again, and the producer also resends it.
func TestARedeliveryThroughRabbitMQ(t *testing.T) {
	t.Parallel()

	for _, action := range []string{"discard", "erase"} {
		if !servers.Included(t, "rabbitmq") {
			continue
		}

		testdb.ForEachDialect(t, "is skipped after the form "+action, func(t *testing.T, db *testdb.DB) {
			url, topic := servers.Addr(t, "rabbitmq"), "orders-"+watermill.NewShortUUID()
			s, router := newSite(t, db), running.NewRouter(t)

			publisher, err := amqp.NewDurablePublisher(url)
			running.CloseLater(t, publisher, err)

			subscriber, err := amqp.NewDurableSubscriber(url, "billing")
			running.CloseLater(t, subscriber, err)

			broker := lostAck{subscriber, make(chan *message.Message, 1)}

			var attempts atomic.Int64

			// With one ordering key, the last event is handled only after the redelivery.
			_, err = s.ib.AddConsumerHandler(router, "billing", topic, broker, func(msg *message.Message) error {
				if msg.UUID == "last" {
					return nil
				}

				attempts.Add(1)

				return errors.New("declined")
			}, inbox.WithMaxAttempts(1), inbox.WithOrderingKey(func(*message.Message) string { return "customer" }))
			require.OK(t, err)
			running.Run(t, router)

			running.Publish(t, publisher, topic, message.NewMessage("e1", []byte("order")))
			require.Eventually(t, "e1 is a dead letter", func() bool { return len(s.deadIDs(t)) == 1 })
			submit(t, s, action, formOf(get(s, "event?id=e1"), action))

			(<-broker.unacked).Nack()
			running.Publish(t, publisher, topic, message.NewMessage("e1", []byte("order")))
			running.Publish(t, publisher, topic, message.NewMessage("last", nil))
			require.Eventually(t, "the last event is processed", func() bool { return strings.Contains(get(s, "event?id=last"), "<b>Processed</b>") })

			require.Equal(t, "attempts of e1", attempts.Load(), 1)
			require.Equal(t, "dead letters", len(s.deadIDs(t)), 0)
			require.Equal(t, "stored messages", db.Count(t, "inbox_payloads"), 0)
		})
	}
}
