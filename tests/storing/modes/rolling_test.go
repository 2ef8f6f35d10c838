package modes_test

import (
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Machines are deployed one after another, so both modes handle events of one consumer at the same time. The broker
// delivers events to one that the other has handled or is handling.
func TestRollingDeploy(t *testing.T) {
	t.Parallel()

	for name, handler := range map[string]func(*testdb.DB) message.HandlerFunc{"TxFromContext": byTx, "InTx": byInTx} {
		for _, way := range [][2]mode{{sameTx, stored}, {stored, storesFailures}} {
			testdb.ForEachDialect(t, fmt.Sprintf("%s, from %s to %s", name, way[0], way[1]), migrated(func(t *testing.T, db *testdb.DB) {
				w, l := newWorld(t, db), newLuck(t)
				ids := numbered(1, 20)

				old := []*deployment{
					w.deploy(t, way[0], handling(handler(db)), l.flaky), w.deploy(t, way[0], handling(handler(db)), l.flaky),
				}
				first := w.deploy(t, way[1], handling(handler(db)), l.flaky)

				for _, d := range append(old, first) {
					d.send(t, l.shuffled(ids)...)
				}

				require.Eventually(t, "a few are handled", func() bool { return len(w.Effects(t)) >= 5 })
				old[0].stop(t)

				second := w.deploy(t, way[1], handling(handler(db)), l.flaky)
				delivered := []chan struct{}{second.send(t, l.shuffled(ids)...), first.send(t, l.shuffled(ids)...)}

				require.Eventually(t, "some more are handled", func() bool { return len(w.Effects(t)) >= 10 })
				old[1].stop(t)

				delivered = append(delivered, first.send(t, l.shuffled(ids)...))
				for _, acked := range delivered {
					require.Await(t, "the acks", acked)
				}

				w.awaitDone(t, ids...)
			}))
		}
	}
}

// numbered returns the ids of n events.
func numbered(first, n int) []string {
	ids := make([]string, n)
	for i := range ids {
		ids[i] = fmt.Sprintf("order-%03d", first+i)
	}

	return ids
}

// A service moves between the modes several times, each time with messages in flight. Some of them fail, some are
// committed but not published, and many are redelivered.
func TestBackAndForth(t *testing.T) {
	t.Parallel()

	for name, handler := range map[string]func(*testdb.DB) message.HandlerFunc{"TxFromContext": byTx, "InTx": byInTx} {
		for _, last := range []mode{stored, storesFailures} {
			testdb.ForEachDialect(t, fmt.Sprintf("%s, to %s in the end", name, last), migrated(func(t *testing.T, db *testdb.DB) {
				const lives, perLife = 6, 5

				w, l := newWorld(t, db), newLuck(t)
				modes := []mode{sameTx, stored}

				var ids []string

				for life := range lives {
					before := len(w.Effects(t))
					d := w.deploy(t, modes[life%2], handling(handler(db)), l.flaky)
					fresh := numbered(1+len(ids), perLife)
					again := l.shuffled(ids)
					d.send(t, fresh...)
					d.send(t, again[:l.intN(len(again)+1)]...)
					d.send(t, fresh[l.intN(perLife):]...)
					ids = append(ids, fresh...)

					enough := before + 1 + l.intN(perLife)
					require.Eventually(t, "some are handled", func() bool { return len(w.Effects(t)) >= enough })
					d.stop(t)
				}

				d := w.deploy(t, last, handling(handler(db)))
				d.deliver(t, ids...)

				w.awaitDone(t, ids...)
			}))
		}
	}
}
