// Package properties_test delivers a few events to two consumers, in random order and by several processes. Handlers
// end in all possible ways. At the end, the database must contain what a simple model predicts.
package properties_test

import (
	"database/sql"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) { leaks.Verify(m) }

var seed = flag.Uint64("seed", 0, "run this one `seed` instead of new ones")

const (
	histories = 6
	steps     = 250
)

func TestRandomDeliveriesLeaveWhatTheModelPredicts(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	seeds := []uint64{*seed}
	if *seed == 0 {
		seeds = seeds[:0]
		for range histories {
			seeds = append(seeds, rand.Uint64())
			if testing.Short() {
				break
			}
		}
	}

	for _, seed := range seeds {
		t.Run(fmt.Sprintf("seed_%d", seed), func(t *testing.T) {
			t.Parallel()

			m := newMachine(t, seed)
			for range steps {
				m.step()
			}

			m.model.compare(t, m.db)
		})
	}
}

var consumers = []string{"billing", "shipping"}

// eventIDs returns ids that a careless comparison would treat as equal.
func eventIDs() []string {
	return []string{
		"01890a5d-ac96-774b-bcce-b302099a8057", watermill.NewULID(), "order-1", "ORDER-1", "order-1 ", "order-1\x00", "order-1\xff",
	}
}

// machine takes random steps.
type machine struct {
	t         *testing.T
	random    *rand.Rand
	db        *testdb.DB
	pools     []*sql.DB
	processes []*inbox.Inbox
	options   [][]inbox.Option
	ids       []string
	insert    string
	attempts  int
	retries   []arrival // of the delayed copies that handlers have sent
	model     *model
}

func newMachine(t *testing.T, seed uint64) *machine {
	t.Helper()

	db := testdb.Open(t, testdb.PQ)
	db.New(t)

	pgx := testdb.Reopen(t, testdb.PGX, db.DSN, db.Schema).DB

	for _, pool := range []*sql.DB{db.DB, pgx} {
		t.Cleanup(timing.Set(pool, func(d *timing.Durations) { d.Refusal = time.Millisecond }))
	}

	m := &machine{
		t:       t,
		random:  rand.New(rand.NewPCG(seed, 0)),
		db:      db,
		pools:   []*sql.DB{db.DB, pgx, db.DB, pgx},
		options: [][]inbox.Option{nil, nil, {inbox.WithTxOptions(&sql.TxOptions{Isolation: sql.LevelSerializable})}, {inbox.WithoutPreparedStatements()}},
		ids:     eventIDs(),
		insert:  "INSERT INTO " + db.EffectsTable(t) + " (event) VALUES ($1)",
		model:   newModel(),
	}
	m.processes = make([]*inbox.Inbox, len(m.pools))

	for i := range m.processes {
		m.restart(i)
	}

	return m
}

// restart replaces a process's inbox by a new one.
func (m *machine) restart(process int) {
	m.t.Helper()

	opts := append(append(running.Batching(),
		inbox.WithTable(m.db.Inbox()),
		inbox.WithLogger(watermill.NopLogger{}),
		inbox.WithConsumer(func(msg *message.Message) string { return msg.Metadata["consumer"] }),
	), m.options[process]...)

	ib, err := inbox.New(m.pools[process], inbox.Postgres, opts...)
	require.OK(m.t, err)

	m.processes[process] = ib
	m.t.Cleanup(func() { ib.DB().Close() })
}

func (m *machine) step() {
	m.t.Helper()

	switch process := m.random.IntN(len(m.processes)); m.random.IntN(10) {
	case 0:
		m.restart(process)
	case 1, 2, 3: // often enough, or soon there are only duplicates
		m.forget(process, m.anyEvent())
	case 4, 5, 6:
		m.deliver(m.plan(process, m.anyArrival()))
	default:
		m.deliver(m.concurrent()...)
	}
}

func (m *machine) anyEvent() event {
	return event{consumer: m.random.IntN(len(consumers)), id: m.random.IntN(len(m.ids))}
}

// anyArrival returns a producer's message, or sometimes a handler's delayed copy.
func (m *machine) anyArrival() arrival {
	if len(m.retries) > 0 && m.random.IntN(4) == 0 {
		return m.retries[m.random.IntN(len(m.retries))]
	}

	ev := m.anyEvent()

	return arrival{ev, message.NewMessage(m.ids[ev.id], nil)}
}

func (m *machine) plan(process int, a arrival) *delivery {
	m.attempts++

	return &delivery{
		arrival: a,
		process: process,
		outcome: outcome(m.random.IntN(int(outcomes))),
		attempt: fmt.Sprintf("attempt %d", m.attempts),
		delay:   time.Duration(m.attempts) * time.Minute,
	}
}

// concurrent returns several deliveries of one event, and perhaps of another, to be made at the same time.
func (m *machine) concurrent() []*delivery {
	arrivals := []arrival{m.anyArrival(), m.anyArrival()}

	group := make([]*delivery, 2+m.random.IntN(3))
	for i := range group {
		group[i] = m.plan(m.random.IntN(len(m.processes)), arrivals[m.random.IntN(4)/3])
	}

	return group
}

func (m *machine) forget(process int, ev event) {
	m.t.Helper()

	known, err := m.processes[process].Forget(m.t.Context(), inbox.Event{Consumer: consumers[ev.consumer], ID: m.ids[ev.id]})
	require.OK(m.t, err)

	require.OK(m.t, m.model.forgot(ev, known))
}

func (m *machine) deliver(group ...*delivery) {
	m.t.Helper()

	done := make(chan struct{})

	go func() {
		defer close(done)

		var running sync.WaitGroup
		for _, d := range group {
			running.Go(func() { d.run(m) })
		}

		running.Wait()
	}()

	require.Await(m.t, "the deliveries, which may wait for a transaction that nobody will end", done)

	if err := m.model.delivered(group); err != nil {
		m.t.Fatalf("%v: %v", group, err)
	}

	for _, d := range group {
		m.retries = append(m.retries, d.retries()...)
	}
}
