package readme

import (
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// outputs returns the ledger's outputs of one way. Those of an account are in the broker's order.
func (f *fleet) outputs(way string) []*message.Message {
	all := slices.Concat(f.booked(), f.balances())

	return slices.DeleteFunc(all, func(msg *message.Message) bool { return msg.Metadata.Get(wayKey) != way })
}

// awaitOutputs waits until each of the first n entries has its outputs or is poisoned.
func (f *fleet) awaitOutputs(n int) {
	f.t.Helper()

	for _, way := range ways {
		missing := entriesWith(way, n)

		require.EventuallyWithin(f.t, patience, "each entry has the output that it has "+way, func() bool {
			done := byEvent(append(f.outputs(way), f.poisoned()...))
			missing = slices.DeleteFunc(missing, func(id string) bool { return done[id] != nil })

			return len(missing) == 0
		})
	}
}

// flushOutputs waits for all that the stopped fleet has published for n entries, by sending a last message to each account.
func (f *fleet) flushOutputs(n int) {
	f.t.Helper()

	for i := range accounts {
		last := entryID(n + i)
		f.mustPublish("booked", last)
		f.mustPublish("balances", last)
		require.EventuallyWithin(f.t, patience, "an account's last messages arrive", func() bool {
			return byEvent(f.booked())[last] != nil && byEvent(f.balances())[last] != nil
		})
	}
}

// judgeOutputs stops the fleet, and checks the outcomes of n entries and the order of their outputs.
func (f *fleet) judgeOutputs(n int) {
	f.t.Helper()
	f.Finish(f.t, f.db)
	f.flushOutputs(n)

	f.requireUnpoisoned(entryIDs(n))
	process.RequireOnce(f.t, "effects", entryIDs(n), f.effects("LIKE 'entry-%'"))

	for _, way := range ways {
		outputs := f.outputs(way)
		process.RequireOnce(f.t, "outputs "+way, entriesWith(way, n), eventsOf(outputs))

		// Only the presets promise to deliver a key's entries in order across instances.
		isOrdered := f.spec.Client.IsPreset && !f.spec.Ledger.IsUnkeyed
		if late := overtaken(outputs, n); isOrdered && len(late) > 0 {
			f.t.Errorf("%s: the outputs of %v are behind a newer output of their account", way, late)
		}
	}

	f.t.Logf("%d entries", n)
}

// requireNoCopies fails the test if an output of the first n entries has arrived twice. It follows judgeOutputs.
func (f *fleet) requireNoCopies(n int) {
	f.t.Helper()

	for _, way := range ways {
		if got, want := len(f.outputs(way)), len(entriesWith(way, n)); got != want {
			f.t.Errorf("%s: %d entries have %d outputs, want no copies", way, want, got)
		}
	}
}

// requireOrder fails the test if an output of the first n entries has arrived after an output of a later entry.
func (f *fleet) requireOrder(n int) {
	f.t.Helper()

	for _, way := range ways {
		require.Equal(f.t, "late outputs, "+way, overtaken(f.outputs(way), n), nil)
	}
}

// overtaken returns those of n entries whose output has arrived after that of their account's next entry. It ignores
// copies, as a receiver's inbox does.
func overtaken(outputs []*message.Message, n int) (ids []string) {
	first := make(map[string]int)
	for position, msg := range slices.Backward(outputs) {
		first[string(msg.Payload)] = position
	}

	for i := range n - accounts {
		if first[entryID(i)] > first[entryID(i+accounts)] {
			ids = append(ids, entryID(i))
		}
	}

	return ids
}
