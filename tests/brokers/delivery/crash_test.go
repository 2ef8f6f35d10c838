package delivery

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestProcessKilledBetweenCommitAndAck(t *testing.T) {
	t.Parallel()
	onEveryBroker(t, func(t *testing.T, b *broker) {
		f := newFixture(t, b)
		f.publishFor(t, 40)

		var last string // the event at the last kill

		for _, after := range running.Some(5, 10) {
			event := f.killAt(t, afterCommit, after)
			if n := f.db.Effects(t)[event]; n != 1 {
				t.Errorf("%s has %d effects after its commit", event, n)
			}

			last = event
		}

		p := f.startProcess(t, nowhere, 0)
		f.awaitEffects(t, 40)
		await(t, "the redelivery of "+last, func() bool { return p.Told.Count("duplicate "+last) > 0 })
		f.finish(t)
	})
}

func TestProcessKilledBeforeCommit(t *testing.T) {
	t.Parallel()
	onEveryBroker(t, func(t *testing.T, b *broker) {
		f := newFixture(t, b)
		f.publishFor(t, 40)

		for _, after := range running.Some(5, 10) {
			event := f.killAt(t, beforeCommit, after)
			if n := f.db.Effects(t)[event]; n != 0 {
				t.Errorf("%s has %d effects without a commit", event, n)
			}
		}

		f.startProcess(t, nowhere, 0)
		f.awaitEffects(t, 40)
		f.finish(t)
	})
}

// Every event is published twice, with different message UUIDs, to two processes of one group. If the broker is part of
// the process, both processes get all events.
func TestTwoProcessesShareTheWorkAndOneIsKilled(t *testing.T) {
	t.Parallel()
	onEveryBroker(t, func(t *testing.T, b *broker) {
		f := newFixture(t, b)
		first := f.startProcess(t, nowhere, 0)
		second := f.startProcess(t, nowhere, 0)

		// This may take as long as a rebalance. Events that the other process has handled do not come again.
		await(t, "both to work", func() bool {
			if f.backlog(first, second) < 20 {
				f.sendTwice(t, f.newEvents(20), first, second)
			}

			return acked(first) >= 20 && acked(second) >= 20
		})
		f.sendTwice(t, f.newEvents(20), first, second)
		first.Kill(t)
		f.sendTwice(t, f.newEvents(20), second)

		third := f.startProcess(t, nowhere, 0)
		f.awaitEffects(t, len(f.events))

		if b.inProcess() {
			await(t, "every delivery to be acked", func() bool { return f.backlog(second) <= 0 })
		} else {
			await(t, "every delivery to be acked", func() bool { return f.backlog(first, second, third) <= 0 })
		}

		f.finish(t)
	})
}

// backlog returns the number of published messages that no process has acked.
func (f *fixture) backlog(processes ...*process.Instance) int {
	backlog := 2 * len(f.events)
	for _, p := range processes {
		backlog -= acked(p)
	}

	return backlog
}

// sendTwice publishes every event in two messages: to the broker, or to each process if the broker is part of it.
func (f *fixture) sendTwice(t *testing.T, events []string, processes ...*process.Instance) {
	t.Helper()

	for range 2 {
		if !f.broker().inProcess() {
			f.send(t, events...)

			continue
		}

		for _, p := range processes {
			p.Send(t, events...)
		}
	}
}

// publishFor publishes n new events. If the broker is part of the consumer's process, they are published when that
// starts.
func (f *fixture) publishFor(t *testing.T, n int) {
	t.Helper()

	if events := f.newEvents(n); !f.broker().inProcess() {
		f.send(t, events...)
	}
}
