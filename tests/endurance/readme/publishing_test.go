package readme

import (
	"os"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// withoutStalls is for fleets that allow no copies. A busy machine can stall an instance for longer than a duplicate waits.
var withoutStalls = map[string]time.Duration{"Reservation": patience, "Publish": patience}

// receiveDuplicates has no fault. Two instances compete for entries that the producer sends twice in a row, so each duplicate
// arrives while the other instance is handling its entry.
func receiveDuplicates(f *fleet) {
	const entries = 60

	f.spec.Call = 20 * time.Millisecond
	f.spec.Ledger.IsUnkeyed = true // a key would leave all entries to one instance
	f.spec.Durations = withoutStalls
	f.start()
	f.start()

	for _, id := range entryIDs(entries) {
		f.mustPublish("entries", id, id)
	}

	f.awaitOutputs(entries)
	f.judgeOutputs(entries)
	f.requireNoCopies(entries)
}

// onRabbitMQ has the cases in which a nack of a committed event does harm, or the inbox cannot tell its subscriber by name.
var onRabbitMQ = map[string]func(f *fleet){
	"in a clean deployment behind the metrics decorators": func(f *fleet) {
		f.spec.Ledger.HasMetrics = true
		deployCleanly(f)
	},
	"in a restart with NoRequeueOnNack": func(f *fleet) {
		f.deadLetterNacks()
		restartAlone(f)
	},
	"in a restart with a quorum queue": func(f *fleet) {
		f.spec.Client.RabbitMQ = rabbitMQSettings{IsQuorum: true, Prefetch: 5}
		restartAlone(f)
	},
	"with NoRequeueOnNack and a failing publisher": func(f *fleet) {
		f.deadLetterNacks()
		outlastRetry(f)
	},
	"after Handler.Stop has closed a shared publisher": continueAfterStop,
}

// deadLetterNacks makes each nacked message count as poisoned.
func (f *fleet) deadLetterNacks() { f.spec.Client.RabbitMQ.DeadLetters = f.spec.Prefix + "poison" }

// restartAlone is a restart in which the interrupted entry can publish all its outputs, and can be acked.
func restartAlone(f *fleet) {
	f.spec.Ledger.IsAlone = true

	restart(f)
	f.judgeOutputs(restartEntries)
	f.requireNoCopies(restartEntries)
	f.requireOrder(restartEntries)
}

// outlastRetry lets a topic fail until Retry has given up on an entry.
func outlastRetry(f *fleet) {
	const entries, refusals = 3 * accounts, 12 // each of Retry's four calls meets two refusals

	require.OK(f.t, os.WriteFile(f.spec.Refusal, nil, 0o600))
	f.start()
	f.mustPublish("entries", entryIDs(entries)...)

	require.EventuallyWithin(f.t, patience, "refusals", func() bool { return must(os.Stat(f.spec.Refusal)).Size() >= refusals })
	require.OK(f.t, os.Remove(f.spec.Refusal))

	f.awaitOutputs(entries)
	f.judgeOutputs(entries)
	f.requireNoCopies(entries)
	f.requireOrder(entries)
}

// continueAfterStop uses the account without returned messages, for which the router itself would nack for ever.
func continueAfterStop(f *fleet) {
	ids := []string{entryID(quietAccount), entryID(quietAccount + accounts), entryID(quietAccount + 2*accounts)}

	f.spec.Ledger.StopsIdleHandler = true
	f.spec.Durations = map[string]time.Duration{"Resend": time.Second} // the pause lasts twice as long
	f.start()
	f.mustPublish("entries", ids...)

	require.Eventually(f.t, "the entries' other outputs arrive", func() bool { return len(byEvent(f.outputs(viaOpen))) == len(ids) })
	f.stop()
	require.Equal(f.t, "poisoned", len(f.poisoned()), 0)
	require.Equal(f.t, "entries whose messages stay saved", f.db.Count(f.t, "inbox_outputs"), len(ids))
}
