package amqp

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

func TestOnlyASingleActiveQuorumQueueMayReorderAtTheTimeout(t *testing.T) {
	t.Parallel()

	classic := queue{arguments: amqp.Table{amqp.QueueTypeArg: amqp.QueueTypeClassic, amqp.SingleActiveConsumerArg: true}}

	for name, test := range map[string]struct {
		queue queue
		want  bool
	}{
		"the ordered preset's queue":   {presetQueue(true), true},
		"an unknown queue":             {queue{}, true},
		"the unordered preset's queue": {presetQueue(false), false},
		"a classic queue":              {classic, false},
	} {
		if got := test.queue.mayReorderAtTimeout(version{major: 4, minor: 3}); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}

func TestTheTimeoutReordersSinceRabbitMQ43(t *testing.T) {
	t.Parallel()

	for server, want := range map[string]bool{
		"": false, "unknown": false, "3.13.7": false, "4": false, "4.2.5": false,
		"4.3.0-rc.1": true, "4.3.6": true, "4.10.0": true, "5.0.0": true,
	} {
		if got := presetQueue(true).mayReorderAtTimeout(parseVersion(server)); got != want {
			t.Errorf("version %q: got %t, want %t", server, got, want)
		}
	}
}
