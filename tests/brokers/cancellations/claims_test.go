package cancellations_test

import (
	"context"
	"sync"
	"testing"
	"time"

	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/watermillnats"
)

func TestTheRedeliveriesOfAHungCallDoNotFillThePool(t *testing.T) {
	t.Parallel()

	const deadline, pool = 500 * time.Millisecond, 5

	testdb.ForEach(t, testdb.Servers, "so later events run", func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Grace", deadline/2)
		db.SetDuration(t, "Overtime", time.Hour)
		db.SetMaxOpenConns(pool)

		addr, topic := servers.Addr(t, "nats"), clients.NewName()
		jetStream := wmnats.JetStreamConfig{AutoProvision: true, SubscribeOptions: []nats.SubOpt{nats.ManualAck(), nats.AckWait(deadline)}}

		pub, err := watermillnats.NewPublisher(wmnats.PublisherConfig{URL: addr, JetStream: jetStream}, nil)
		running.CloseLater(t, pub, err)

		sub, err := watermillnats.NewSubscriber(wmnats.SubscriberConfig{URL: addr, JetStream: jetStream, AckWaitTimeout: deadline}, nil)
		running.CloseLater(t, sub, err)

		s, router := fixture.New(t, db), running.NewRouter(t)
		deliveries, hang := make(chan struct{}, 1000), make(chan struct{})
		release := sync.OnceFunc(func() { close(hang) })

		countDeliveries := running.Before(func(*message.Message) error {
			deliveries <- struct{}{}

			return nil
		})

		router.AddMiddleware(countDeliveries, inbox.FailuresOnly(nil), s.Inbox.Middleware)
		router.AddPlugin(s.Inbox.Plugin)
		router.AddConsumerHandler("billing", topic, sub, func(msg *message.Message) error {
			if msg.UUID == troubled {
				<-hang
			}

			return s.Write(context.WithoutCancel(msg.Context()), msg.UUID)
		})

		require.OK(t, pub.Publish(topic, message.NewMessage(troubled, nil)))
		running.Run(t, router)
		t.Cleanup(release)

		for range pool + 1 {
			require.Await(t, "a redelivery", deliveries)
		}

		later := running.Numbered("later-%d", 5)
		clients.Publish(t, pub, topic, later...)

		db.AwaitEffects(t, later...)
		release()
		db.AwaitEffects(t, append(later, troubled)...)
	})
}
