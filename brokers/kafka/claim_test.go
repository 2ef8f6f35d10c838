package kafka

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/IBM/sarama"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
)

func TestAHandlerOfARevokedPartitionKeepsItsContextAndIsMarkedUntilItsTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, err := NewDurableSubscriber("kafka.invalid:9092", "billing") // only Subscribe connects
		if err != nil {
			t.Fatal(err)
		}

		a := &assignment{consumer: s.newConsumer(t.Context(), "orders", nil), subscribed: t.Context()}
		defer a.subscription.Close()

		var marked int64

		src := a.subscription.Open(prefetch.SourceOptions{Mark: func(next int64) { marked = next }})[0]
		src.Add(src.Prepare(a.delivery(&sarama.ConsumerMessage{Offset: 6})))
		msg := <-a.subscription.Messages()

		time.AfterFunc(a.handlerTimeout()-time.Millisecond, func() {
			if msg.Context().Err() != nil {
				t.Error("the context has ended before the timeout")
			}

			msg.Ack()
		})
		a.release(claimSession{ctx: t.Context()}, src, 0)

		if marked != 7 {
			t.Errorf("offset %d is marked, want 7", marked)
		}
	})
}
