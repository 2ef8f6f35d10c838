package readme

import (
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// deployCleanly replaces an instance whose handlers are running, and allows no copy of an output. A cancellation during a
// publish may double an output, so the old instance finishes no entry before its shutdown, and the fleet has no other fault.
func deployCleanly(f *fleet) {
	const entries = 3 * accounts

	f.spec.Call = 200 * time.Millisecond // lets a redelivery reach the new instance before the commit
	f.spec.HoldsEntries = true
	f.start()

	for n := range entries {
		require.OK(f.t, f.publish("entries", entryID(n)))
	}

	inFlight := 1
	if f.spec.Client.IsPreset {
		inFlight = accounts
	}

	for range inFlight {
		require.AwaitWithin(f.t, patience, "a call of the ledger", f.live[0].Lines)
	}

	f.spec.Call = 0
	f.spec.HoldsEntries = false

	if f.spec.Client.Broker == "kafka" { // a rebalance could cancel the new instance's deliveries at any moment
		f.stop()
		f.start()
	} else {
		f.start()
		f.stop()
	}

	f.awaitOutputs(entries)
	f.stop()
	f.judgeOutputs(entries)

	for _, way := range ways {
		if got, want := len(f.outputs(way)), len(entriesWith(way, entries)); got != want {
			f.t.Errorf("%s: %d entries have %d outputs, want no copies", way, want, got)
		}
	}
}
