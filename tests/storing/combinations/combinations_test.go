// Package combinations_test runs seeded random histories against a real inbox and against a model, and compares the two
// after each step. A history has deliveries, duplicates, collisions, scripted failures, operator actions and restarts.
// The model counts the copies of each output: one for a commit, and one more for a publish whose confirmation is lost.
// No failure of a live delivery may be silent, whatever its cause.
//
// To cover another option or middleware, add a feature to features_test.go and use it in a wiring below. The flag -seed
// selects other histories. With INBOX_TEST_ALL, histories are longer, run on all engines, and include random wirings.
package combinations_test

import (
	"flag"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var (
	seed          = flag.Uint64("seed", 1, "selects the histories")
	randomWirings = flag.Int("wirings", 0, "the number of random wirings; at least 40 with INBOX_TEST_ALL")
)

func TestMain(m *testing.M) {
	running.SetParallel(4)
	leaks.Verify(m)
}

// wirings has each entry with each of its modes, and each feature at least once.
var wirings = []wiring{
	wire(viaInTx, storeFirst, batching, batchHandler, oneConnection, keptCollisions),
	wire(viaInTx, storeOrdered, sharedFormerID, publishing, decorated, heartbeat, poisonTopic),
	wire(viaInTx, storeOnFailure, batching, batchHandler, oneConnection, broadcast, deadline, skippedCollisions),
	wire(viaMiddleware, storeFirst, renamed, outputs, timeout, repository, poisonTopic, skippedMiddlewares),
	wire(viaMiddleware, storeOrdered, batching, failingInTx, oneConnection, publishing, strictOrder),
	wire(viaMiddleware, storeOnFailure, batching, batchHandler, publishing, copiedMessage, breaker),
	wire(viaAddHandler, storeOrdered, audit, outputs, broadcast, deadline, idlePoisonQueue, repository),
	wire(viaAddHandler, storeOnFailure, publishing, boundSession, lateEventID, decorated, plugin),
	wire(viaAddHandler, storeOnFailure, sharedFormerID, outputs, keptCollisions, breaker, poisonTopic, skippedMiddlewares),
	wire(viaAddHandler, storeOnFailure, batching, oneConnection, keyedBroker, timeout, repository, recalled),
	wire(viaInTx, holdKeys, publishing, sharedFormerID),
	wire(viaMiddleware, holdKeys, outputs, renamed, keptCollisions, heartbeat, plugin),
	wire(viaAddHandler, holdKeys, batching, oneConnection, strictOrder, keyedBroker, poisonTopic),
	wire(viaAddHandler, storeOnFailure, keptCollisions, skippedCollisions, audit, lateEventID, silenced, heartbeat),
	wire(viaInTx, storeFirst, batching, batchHandler, oneConnection, publishing, droppedContext),
	wire(viaMiddleware, storeOrdered, batching, failingInTx, oneConnection, publishing, droppedContext),
	wire(viaAddHandler, storeOnFailure, publishing, outputs, timeout, repository, droppedContext),
	wire(viaMiddleware, ordinary, plugin, publishing, repository, broadcast, heartbeat, recalled),
	wire(viaMiddleware, ordinary, plugin, outputs, batching, oneConnection, droppedContext),
	wire(viaMiddleware, ordinary, plugin, outputs, emptyTopic),
	wire(viaAddHandler, storeOnFailure, outputs, emptyTopic),
	wire(viaMiddleware, ordinary, plugin, publishing, repository, ownAck),
	wire(viaMiddleware, storeFirst, outputs, ownAck),
	wire(viaInTx, storeOrdered, plugin, publishing, ownAck),
	wire(viaMiddleware, ordinary, plugin, publishing, repository, ownAck, bareMessages, ackedDrops),
	wire(viaMiddleware, storeOrdered, batching, failingInTx, oneConnection, publishing, bareMessages),
	wire(viaInTx, storeFirst, publishing, bareMessages),
	wire(viaMiddleware, ordinary, plugin, publishing, repository, ownAck, onlyCopy),
	wire(viaMiddleware, ordinary, batching, outputs, onlyCopy),
	wire(viaMiddleware, ordinary, outputs, repository, onlyCopy, refusals),
}

func TestHistories(t *testing.T) {
	t.Parallel()

	all, random, steps := wirings, *randomWirings, 60

	switch {
	case running.All():
		random, steps = max(random, 40), 200
	case testing.Short():
		steps = 20
	}

	for i := range random {
		all = append(all, randomWiring(rand.New(rand.NewPCG(*seed, uint64(i)))))
	}

	for i, w := range all {
		engines := testdb.Included(t, testdb.All...)
		turn := i + int(*seed)

		if running.SamplesEngines() {
			engines = []testdb.Engine{engines[turn%len(engines)]}
		} else if !running.All() {
			engines = testdb.Dialects(turn)
		}

		testdb.ForEach(t, engines, w.String(), func(t *testing.T, db *testdb.DB) {
			for limit := 250 * time.Millisecond; limit < require.Patience; limit *= 4 {
				h := history{t, rand.New(rand.NewPCG(*seed, uint64(i))), startService(t, db, w, limit), &model{wiring: w}}
				if h.run(steps) {
					return
				}

				t.Logf("a handler has exceeded %s on this machine, so the history begins again", limit)

				db = testdb.Open(t, db.Engine)
				db.EffectsTable(t)
			}

			t.Error("handlers that do not hang keep timing out")
		})
	}
}
