package readme

import (
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// The first instance's handlers return only when they are cancelled, and its poison queue lacks FailuresOnly.
func TestAPresetKeepsCancelledMessagesFromAPlainPoisonQueue(t *testing.T) {
	t.Parallel()

	if !running.Slow(t) {
		return
	}

	ids := running.Numbered(healthy+"-%d", 4)

	// Each case ends with a shutdown, which is the only cause for which the NATS preset cancels a message.
	causes := map[string]func(f *fleet){
		"shutdown":  func(*fleet) {},
		"rebalance": (*fleet).start,
		"lost connection": func(f *fleet) {
			f.toBroker.Cut()
			f.awaitLines("calling", 2*len(ids))
		},
	}

	for _, c := range []struct{ broker, cause string }{
		{"rabbitmq", "shutdown"}, {"rabbitmq", "lost connection"}, {"kafka", "shutdown"}, {"kafka", "rebalance"}, {"nats", "shutdown"},
	} {
		t.Run(c.broker+"/"+c.cause, func(t *testing.T) {
			t.Parallel()

			f := newFleet(t, c.broker, true)
			f.spec.IsUnfiltered = true
			f.spec.PrintsCalls = true
			f.spec.Call = time.Hour

			if c.cause == "lost connection" { // a handler outlasts that, and its redelivery waits until this limit
				f.spec.Timeout = 30 * time.Second
			}

			f.start()
			f.mustPublish("orders", ids...)
			f.awaitLines("calling", len(ids))

			f.spec.PrintsCalls = false
			f.spec.Call = 0
			causes[c.cause](f)
			f.stop()
			f.start()
			f.account(ids)
		})
	}
}
