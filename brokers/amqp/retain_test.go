package amqp

import (
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

func TestAFailingMessageIsRetainedWithinItsLimits(t *testing.T) {
	t.Parallel()

	counted := amqp.Table{deliveryCountHeader: int64(3)}

	for name, test := range map[string]struct {
		queue     amqp.Table
		delivered amqp.Delivery
		age       time.Duration
		want      bool
	}{
		"unknown limit":                      {age: time.Minute, want: true},
		"unknown limit, near server timeout": {age: 26 * time.Minute},
		"known limit, any age":               {queue: amqp.Table{deliveryLimitArg: int32(3)}, age: time.Hour, want: true},
		"no limit":                           {queue: amqp.Table{deliveryLimitArg: -1}, age: time.Hour, want: true},
		"limit used up on the server":        {queue: amqp.Table{deliveryLimitArg: 3}, delivered: amqp.Delivery{Redelivered: true, Headers: counted}},
		"count from another queue":           {queue: amqp.Table{deliveryLimitArg: 3}, delivered: amqp.Delivery{Headers: counted}, want: true},
	} {
		d := &delivery{consumer: &consumer{Subscriber: &Subscriber{}}, delivered: test.delivered, received: time.Now().Add(-test.age)}
		d.config.Queue.Arguments = test.queue

		if got := d.retain(); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
