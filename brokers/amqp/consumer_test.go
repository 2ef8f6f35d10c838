package amqp

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
)

// Reports: watermill 568, 669.
func TestAHandlerThatDoesNotFinishIsCancelledAfter10SecondsAndGivenUpAfter30(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &Subscriber{config: wmamqp.NewDurableQueueConfig("amqp://"), logger: watermill.NopLogger{}}
		s.settings.Prefetch = 1 // so that ending needs no channel

		c := s.newConsumer(t.Context(), "orders")
		c.subscription = c.newSubscription()
		defer c.subscription.Close()

		src := c.subscription.Open(prefetch.SourceOptions{})[0]
		src.Add(src.Prepare(c.delivery(amqp.Delivery{DeliveryTag: 1})))

		msg := <-c.subscription.Messages()
		began, cancelled := time.Now(), make(chan time.Duration)

		go func() {
			<-msg.Context().Done()
			cancelled <- time.Since(began)
		}()

		c.end(src, link{})

		if ended, cancelled := time.Since(began), <-cancelled; cancelled != 10*time.Second || ended != 30*time.Second {
			t.Errorf("the context ended after %s and the subscription after %s", cancelled, ended)
		}
	})
}
