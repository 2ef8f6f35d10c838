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

				old := f.route
				unread := slices.DeleteFunc(slices.Clone(f.events), func(event string) bool { return f.acksOf(event) > 0 })

				f.route = newRoute(t, to, f.db)
				f.send(t, f.events...)
				f.drain(t, f.events)

				f.route = old
				f.drain(t, unread)
				f.finish(t)
			})
		}
	}
}

// drain runs a consumer until it has acked each of the events. A total would not do, because a broker may deliver an event twice.
func (f *fixture) drain(t *testing.T, events []string) {
	t.Helper()

	before := make(map[string]int)
	for _, event := range events {
		before[event] = f.acksOf(event)
	}

	stop := f.consumer().start(t)
	defer stop()

	for _, event := range events {
		await(t, "the ack of "+event, func() bool { return f.acksOf(event) > before[event] })
	}
}
