package readme

import (
	"sync"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// deployCleanly replaces an instance whose handlers are running, and allows no copy of an output. The old instance finishes
// no entry before its shutdown, and the fleet has no other fault.
func deployCleanly(f *fleet) {
	const entries = 3 * accounts

	f.spec.Call = 200 * time.Millisecond // lets a redelivery reach the new instance before the commit
	f.spec.HoldsEntries = true
	f.spec.Durations = withoutStalls
	f.start()
	f.mustPublish("entries", entryIDs(entries)...)

	inFlight := 1
	if f.spec.Client.IsPreset {
		inFlight = accounts
	}

	f.awaitLines("holding", inFlight)

	f.spec.Call = 0
	f.spec.HoldsEntries = false

	// While both instances run, a rebalance or an ack deadline could cancel a delivery at any moment.
	if c := f.spec.Client; c.Broker == "kafka" || c.Broker == "nats" && !c.IsPreset {
		f.stop()
		f.start()
	} else {
		f.start()
		f.stop()
	}

	f.awaitOutputs(entries)
	f.judgeOutputs(entries)
	f.requireNoCopies(entries)
}

// restartEntries is the number of entries in a restart.
const restartEntries = accounts + 1

// restart stops the only instance during an entry, which still commits. Its output must precede those of later entries,
// even if the broker redelivers the entry after them. The other ways to publish are closed in a shutdown.
func restart(f *fleet) {
	const entries = restartEntries

	f.spec.Call = 0
	f.spec.HoldsEntries = true
	f.start()
	f.mustPublish("entries", entryID(0))
	f.awaitLines("holding", 1)

	publishBacklog := sync.OnceFunc(func() { f.mustPublish("entries", entryIDs(entries)[1:]...) })

	// On RabbitMQ, the entry returns to its queue during the shutdown. With NoRequeueOnNack it cannot, and a backlog would be
	// at risk without the inbox too: watermill-amqp may still deliver the next entry, cancelled, and Retry refuses that entry.
	if c := f.spec.Client; c.Broker == "rabbitmq" && c.RabbitMQ.DeadLetters == "" {
		publishBacklog()
	}

	f.stop()
	require.Equal(f.t, "effects of the interrupted entry", f.db.Effects(f.t)[entryID(0)], 1)
	publishBacklog()

	f.spec.HoldsEntries = false
	f.start()
	f.awaitOutputs(entries)
	f.stop()
	require.Equal(f.t, "late outputs", overtaken(f.outputs(viaOpen), entries), nil)
}
