// Package combinations_test runs seeded random histories against a real inbox and against a model, and compares the two
// after each step. It covers mode, middleware or InTx, batching, Once, Reject, RetryAfter, ErrSkip, delays, duplicates and
// operator actions in combination. The flag -seed selects other histories.
package combinations_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var seed = flag.Uint64("seed", 1, "selects the histories")

func TestMain(m *testing.M) {
	running.SetParallel(4)
	leaks.Verify(m)
}

func TestHistories(t *testing.T) {
	t.Parallel()

	var wirings []wiring

	for _, mode := range []mode{storeFirst, storeOrdered, storeOnFailure} {
		wirings = append(wirings, wiring{mode, false, false}, wiring{mode, false, true}, wiring{mode, true, false}, wiring{mode, true, true})
	}

	for i, w := range wirings {
		engines, steps := []testdb.Engine{testdb.All[(i+i/4)%len(testdb.All)]}, 80
		if running.All() {
			engines, steps = testdb.All, 200
		}

		testdb.ForEach(t, engines, fmt.Sprintf("%s,middleware=%t,batching=%t", w.mode, w.middleware, w.batching), func(t *testing.T, db *testdb.DB) {
			db.SetMaxOpenConns(0) // Once under the middleware needs a second connection

			if w.batching && !w.middleware {
				db.SetMaxOpenConns(1) // so that events have to share transactions
			}

			h := history{random: rand.New(rand.NewPCG(*seed, uint64(i))), service: startService(t, db, w), model: &model{wiring: w}}

			for range steps {
				h.step(t)
				h.model.settle()
				h.awaitAgreement(t)
			}
		})
	}
}

// history applies the same random steps to a service and to its model.
type history struct {
	random  *rand.Rand
	service *service
	model   *model
}

// burst is the number of new events that arrive together, enough to share transactions.
const burst = 10

func (h history) oneIn(n int) bool { return h.random.IntN(n) == 0 }

func (h history) step(t *testing.T) {
	t.Helper()

	if len(h.model.events) == 0 || h.oneIn(12) {
		h.deliver(t, h.addEvents()...)

		return
	}

	e := h.model.events[len(h.model.events)-1-h.random.IntN(burst)]
	key := inbox.KeyOf(eventOf(e.id))

	if h.oneIn(2) {
		h.rescript(e)
	}

	switch n := h.random.IntN(10); {
	case n < 3:
		h.deliver(t, e)
	case n < 7:
		t.Logf("requeue %s %+v", e.id, e.script)
		found, err := h.service.inbox.Requeue(t.Context(), key)
		require.OK(t, err)
		require.Equal(t, "requeued", found == 1, h.model.requeue(e))
	case n < 9:
		t.Logf("discard %s", e.id)
		found, err := h.service.inbox.Discard(t.Context(), key)
		require.OK(t, err)
		require.Equal(t, "discarded", found == 1, e.discard())
	case e.want.State != "":
		t.Logf("forget %s", e.id)
		_, err := h.service.inbox.Forget(t.Context(), eventOf(e.id))
		require.OK(t, err)
		e.forget()
	}
}

func (h history) addEvents() []*event {
	first := len(h.model.events)
	storm := h.oneIn(3) // all fail in their writes, each in its own way

	for i := first; i < first+burst; i++ {
		e := &event{id: fmt.Sprint("e", i), orderingKey: fmt.Sprint("c", i/3)}
		h.rescript(e)

		if storm {
			e.script = script{action: []action{fail, reject, retryAfter}[h.random.IntN(3)]}
			h.service.setScript(e.id, e.script)
		}

		h.model.events = append(h.model.events, e)
	}

	return h.model.events[first:]
}

func (h history) rescript(e *event) {
	actions := []action{succeed, succeed, fail, fail, panics, reject, reject, retryAfter, skip}
	e.script = script{action: actions[h.random.IntN(len(actions))], early: h.oneIn(3), once: h.oneIn(2)}

	switch {
	case h.model.middleware && h.service.db.Engine.Dialect == inbox.SQLite: // Once refuses that
		e.once = false
	case !h.model.middleware && h.model.mode == storeOnFailure && e.action == skip: // the inbox would not see the duplicates
		e.early = false
	}

	h.service.setScript(e.id, e.script)
}

func (h history) deliver(t *testing.T, events ...*event) {
	t.Helper()

	var messages []*message.Message

	for _, e := range events {
		d := delivery{copies: 1 + h.random.IntN(2), delayed: h.oneIn(8), redelivered: h.oneIn(5)}
		t.Logf("deliver %s %+v %+v", e.id, d, e.script)
		h.model.deliver(e, d)

		for range d.copies {
			msg := message.NewMessage(e.id, []byte(payloadOf(e.id)))
			msg.Metadata = message.Metadata{"customer": e.orderingKey, "_watermill_amqp_redelivered": strconv.FormatBool(d.redelivered)}

			if d.delayed {
				delay.Message(msg, delay.For(time.Hour))
			}

			messages = append(messages, msg)
		}
	}

	h.service.broker.Deliver(t, messages...)
}

func (h history) awaitAgreement(t *testing.T) {
	t.Helper()

	var differences []string

	defer func() {
		for _, line := range differences {
			t.Error(line)
		}
	}()

	require.Eventually(t, fmt.Sprintf("the inbox agrees with the model (-seed %d)", *seed), func() bool {
		differences = h.service.differences(t, h.model)

		return len(differences) == 0
	})
}
