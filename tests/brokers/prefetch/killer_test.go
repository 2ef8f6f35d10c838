package prefetch_test

import (
	"context"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const (
	// victimVariable is set in processes that run a victim instead of the tests. It contains the victim.
	victimVariable = "INBOX_TEST_PREFETCH_VICTIM"
	killerID       = "killer"
	// victimDeliveryLimit is half of RabbitMQ 4's default.
	victimDeliveryLimit = 10
)

// victim is a service with WithStoreOnFailure and a prefetch of 256, whose process dies whenever it handles the killer.
type victim struct {
	process.Database

	Subscriber, Addr, Topic string
}

func (v victim) subscriber() (message.Subscriber, error) {
	if v.Subscriber == "nats" {
		return nats.NewSubscriber(natsConfig(v.Addr, natsgo.AckWait(3*time.Second), natsgo.MaxDeliver(victimDeliveryLimit+1)), nil, nats.WithPrefetch(256))
	}

	config := rabbitMQConfig(v.Addr)
	config.Marshaler = amqp.Marshaler{}
	config.Consume.Qos.PrefetchCount = 256
	config.Queue.Arguments = amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": victimDeliveryLimit}

	if v.Subscriber == "rabbitmq" {
		return amqp.NewSubscriber(config, nil, amqp.WithPrefetch(256))
	}

	return wmamqp.NewSubscriber(config, watermill.NopLogger{})
}

func runVictim(v victim) error {
	db, err := v.Open()
	if err != nil {
		return err
	}

	db.SetMaxOpenConns(8)
	db.SetMaxIdleConns(8)

	ib, err := db.NewInbox(inbox.WithLogger(watermill.NopLogger{}))
	if err != nil {
		return err
	}

	broker, err := v.subscriber()
	if err != nil {
		return err
	}

	sub, err := ib.Subscriber("billing", broker, inbox.WithStoreOnFailure(), inbox.WithMaxAttempts(3), inbox.WithLease(2*time.Second))
	if err != nil {
		return err
	}

	router := message.NewDefaultRouter(watermill.NopLogger{})

	router.AddMiddleware(ib.Middleware)
	router.AddConsumerHandler("billing", v.Topic, sub, func(msg *message.Message) error {
		if msg.UUID == killerID {
			return syscall.Kill(os.Getpid(), syscall.SIGKILL)
		}

		return db.WriteEffectInTx(msg.Context(), msg.UUID)
	})

	return router.Run(context.Background())
}

func TestAMessageThatKillsTheProcessCostsNoOtherItsDeliveries(t *testing.T) {
	t.Parallel()

	for _, subscriber := range append(running.Some("rabbitmq", "rabbitmq with Watermill's subscriber"), "nats") {
		t.Run(subscriber, func(t *testing.T) {
			t.Parallel()

			broker, _, _ := strings.Cut(subscriber, " ")
			r, w := sharedRoute(t, broker), newWork(t)
			r.topic += "-limited"
			v := victim{process.DatabaseOf(w.db), subscriber, r.addr, r.topic}

			sub, err := v.subscriber()
			require.OK(t, err)
			require.OK(t, sub.(message.SubscribeInitializer).SubscribeInitialize(r.topic))
			require.OK(t, sub.Close())

			w.expect(ids("m", 300)...)
			r.publish(slices.Insert(slices.Clone(w.ids), 1, killerID)...)
			service := process.Start(t, victimVariable, v)

			require.EventuallyWithin(t, 3*time.Minute, "every message has an effect or is a dead letter", func() bool {
				select {
				case <-service.Ended():
					require.Equal(t, "how the victim ended", service.Wait(), process.Killed)
					service = process.Start(t, victimVariable, v)
				default:
				}

				return len(w.db.Effects(t))+len(testdb.Dead(t, w.inbox)) == len(w.ids)+1
			})
			w.requireOnce()
			require.Equal(t, "the dead letter", testdb.Dead(t, w.inbox)[0].Event.ID, killerID)
		})
	}
}
