package delivery

import (
	"slices"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// A service moves to another broker, where topics have other names, when half of the events are still unread on the old
// one. All events are published on the new broker. At the end, the old broker is read to its end.
func TestMovingToAnotherBrokerHalfWay(t *testing.T) {
	t.Parallel()

	if !running.Slow(t) {
		return
	}

	for i, from := range brokers {
		for _, to := range running.Some(slices.Concat(brokers[i+1:], brokers[:i])...) { // at least from each once, and to each once
			t.Run(from.name+" to "+to.name, func(t *testing.T) {
				t.Parallel()

				f := newFixture(t, from)
				f.publish(t, 20)

				stop := f.consumer().start(t)
				f.awaitEffects(t, 10)
				stop()

				old, handled := f.route, f.told.acked()
				f.route = newRoute(t, to, f.db)
				f.send(t, f.events...)
				f.drain(t, handled+20)

				f.route = old
				f.drain(t, 40)
				f.requireOnce(t)
			})
		}
	}
}

// drain runs a consumer until this many deliveries have been acked in total.
func (f *fixture) drain(t *testing.T, acked int) {
	t.Helper()

	stop := f.consumer().start(t)
	defer stop()

	await(t, "the topic to be empty", func() bool { return f.told.acked() >= acked })
}
