package forgetting_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/rabbitmq/amqp091-go"

	inboxamqp "github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func presetWithoutRequeue(arguments amqp091.Table) client {
	return func(t *testing.T) (message.Publisher, message.Subscriber) {
		config := clients.DurableQueue(t)
		config.Consume.NoRequeueOnNack = true
		config.Queue.Arguments = arguments

		sub, err := inboxamqp.NewSubscriber(config, watermill.NopLogger{})
		running.CloseLater(t, sub, err)

		return clients.AMQPPublisher(t, config), sub
	}
}

func TestThePresetKeepsARefusedEventThatItsNackWouldDrop(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "rabbitmq") {
		return
	}

	for name, answer := range map[string]func(*message.Message, error) error{
		"if the handler returns the refusal": func(_ *message.Message, err error) error { return err },
		"if the handler nacks":               func(msg *message.Message, _ error) error { msg.Nack(); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			var calls atomic.Int32

			db, ids := testdb.OpenWithEffects(t, testdb.Default()), running.Numbered("e%d", 10)
			db.SetDuration(t, "Refusal", 50*time.Millisecond)

			broken := newService(t, db, presetWithoutRequeue(nil))
			stop := broken.start(t, func(msg *message.Message) error {
				calls.Add(1)

				return answer(msg, broken.chargeWithoutContext(msg))
			})
			broken.publish(t, ids...)
			require.Eventually(t, "some refusals", func() bool { return calls.Load() >= 4 })
			stop()
			db.RequireOnce(t)

			fixed := newService(t, db, presetWithoutRequeue(nil))
			fixed.topic = broken.topic
			fixed.start(t, fixed.charge)
			db.AwaitEffects(t, ids...)
		})
	}
}

func TestThePresetStillDropsOtherNackedEvents(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "rabbitmq") {
		return
	}

	for name, c := range map[string]struct {
		arguments amqp091.Table
		fail      func(*service) error
	}{
		"an ordinary failure": {nil, func(*service) error { return errBusy }},
		"a refusal, to a dead-letter exchange": {
			amqp091.Table{"x-dead-letter-exchange": "amq.fanout"},
			func(s *service) error { return s.Write(context.Background(), "bad") },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			var failed sync.Once

			s := newService(t, testdb.OpenWithEffects(t, testdb.Default()), presetWithoutRequeue(c.arguments))
			s.start(t, func(msg *message.Message) error {
				err := s.Write(msg.Context(), msg.UUID)
				failed.Do(func() { err = c.fail(s) })

				return err
			})
			s.publish(t, "bad", "good")

			s.AwaitEffects(t, "good")
		})
	}
}
