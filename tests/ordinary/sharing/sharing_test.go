// Package sharing_test runs generated handlers that share rows, 16 at a time, on the plain pool and under the inbox. Each handler
// is a random sequence of repository operations that are correct on the pool, so their invariants must hold under the inbox too.
//
// To cover another kind of repository code, add an operation to operations_test.go. The flags -seed and -services select other
// and more services.
//
// busy_test.go crosses the operations with the ways to send a statement, and locks_test.go forces the races among them.
package sharing_test

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"go.uber.org/goleak"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var (
	seed     = flag.Uint64("seed", 1, "selects the services")
	services = flag.Int("services", 0, "the number of services; by default 10, or 40 with INBOX_TEST_ALL")
)

func TestMain(m *testing.M) {
	running.SetParallel(3)
	leaks.Verify(m, goleak.IgnoreAnyFunction("gorm.io/gorm/internal/lru.NewLRU[...].func1")) // GORM cannot stop it
}

const (
	events        = 160
	inFlight      = 16
	eventsPerRow  = 8 // neighbouring events share their customer, and so their rows
	customers     = events / eventsPerRow
	callsPerEvent = 1.5
)

// workload is a generated consumer. Each event takes one of the handler's code paths.
type workload struct {
	paths  []path
	events []event
}

// path is the sequence of operations that a handler runs for an event.
type path []operation

type event struct {
	id, customer int
	path         path
	isRequest    bool // a web request runs the path on the pool, beside the handlers
	choice       uint // selects among an operation's variants
}

// generate returns the n-th service. The first services have one operation each, because the settings that the inbox learns from
// one operation could hide a fault in another.
func generate(n int) (s workload) {
	random := rand.New(rand.NewPCG(*seed, uint64(n)))
	pick := func(from []operation) operation { return from[random.IntN(len(from))] }

	if n < len(operations) {
		s.paths = []path{{operations[n]}}
	} else {
		for range 1 + random.IntN(3) {
			order := random.Perm(len(operations))
			s.paths = append(s.paths, path{operations[order[0]], operations[order[1]]}[:1+random.IntN(2)])
		}
	}

	// Reads change nothing on the pool, but take a snapshot in a transaction.
	for i, p := range s.paths {
		read := pick(reads)

		if n < len(operations) || random.IntN(2) == 0 {
			p = slices.Insert(p, 0, read)
		}

		if (n+i)%2 == 1 {
			p = append(p, read)
		}

		s.paths[i] = p
	}

	for id := range events {
		s.events = append(s.events, event{
			id: id, customer: id / eventsPerRow, path: s.paths[random.IntN(len(s.paths))],
			isRequest: random.IntN(8) == 0, choice: random.Uint(),
		})
	}

	return s
}

func (s workload) String() string {
	var paths []string

	for _, p := range s.paths {
		var names []string
		for _, op := range p {
			names = append(names, op.name)
		}

		paths = append(paths, strings.Join(names, ","))
	}

	return strings.Join(paths, " or ")
}

func TestHandlersThatShareRows(t *testing.T) {
	t.Parallel()

	count := len(operations) + 3

	switch {
	case running.All():
		count = 40
	case testing.Short():
		count = 2
	}

	for i := range cmp.Or(*services, count) {
		s := generate(i)

		// MySQL's snapshots and gap locks make it the hardest engine, so it runs every service.
		others := []testdb.Engine{testdb.SQLite, testdb.PGX, testdb.PQ}
		engines := []testdb.Engine{testdb.MySQL, others[i%len(others)]}

		if running.All() || *services > 0 {
			engines = testdb.All
		} else if !running.SamplesEngines() {
			engines = testdb.Dialects(i)
		}

		for _, engine := range testdb.Included(t, engines...) {
			t.Run(fmt.Sprintf("%d %s/%s", i, s, engine.Name), func(t *testing.T) {
				t.Parallel()

				onPool := s.testOnThePool(t, testdb.Open(t, engine))

				for mode, batchSize := range map[string]int{"under the inbox": 1, "in batches": inFlight} {
					t.Run(mode, func(t *testing.T) {
						t.Parallel()
						s.testUnderTheInbox(t, testdb.Open(t, engine), batchSize, onPool)
					})
				}
			})
		}
	}
}

// mayDeadlock reports whether a transaction of the inbox asks for a lock while it holds another. A request that waits for the same
// row can then be a deadlock's victim at any isolation level.
func (s workload) mayDeadlock(batchSize int) bool {
	return slices.ContainsFunc(s.paths, func(p path) bool {
		locks := 0
		for _, op := range p {
			locks += op.locks
		}

		return locks*batchSize > 1
	})
}

// testOnThePool shows that the generated code is correct without the inbox.
func (s workload) testOnThePool(t *testing.T, db *testdb.DB) (requestErrors int64) {
	t.Helper()

	pool := createTables(t, db)
	setPoolSize(db, inFlight)

	// The pool stays open until the parallel subtests have had their turn. All services' pools together could fill the server.
	defer db.SetMaxIdleConns(0)

	requestErrors = s.deliver(t, pool, pool.run)
	s.checkInvariants(t, pool)

	return requestErrors
}

func (s workload) testUnderTheInbox(t *testing.T, db *testdb.DB, batchSize int, errorsOnPool int64) {
	t.Helper()

	createTables(t, db)
	db.SetMaxIdleConns(inFlight + 1)

	if db.SetMaxOpenConns(inFlight + 1); batchSize > 1 {
		db.SetMaxOpenConns(4) // three transactions, so that the other events form batches
	}

	var (
		ib            = fixture.New(t, db, fixture.Consumer("billing"), inbox.WithBatching(batchSize)).Inbox
		joined        = repository{DB: ib.DB(), tables: db}
		web           = repository{DB: testdb.Reopen(t, db.Engine, db.DSN, db.Schema).DB, tables: db}
		handled, runs atomic.Int64
	)

	handler := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		runs.Add(1)

		return nil, joined.run(msg.Context(), s.events[msg.Payload[0]])
	})

	// No event is delivered again, because no attempt may fail.
	requestErrors := s.deliver(t, web, func(ctx context.Context, e event) error {
		handled.Add(1)

		_, err := handler(message.NewMessageWithContext(ctx, strconv.Itoa(e.id), []byte{byte(e.id)}))

		return err
	})
	s.checkInvariants(t, web)

	t.Logf("web requests got %d errors, and %d on the pool", requestErrors, errorsOnPool)

	if requestErrors > errorsOnPool && !s.mayDeadlock(batchSize) {
		t.Errorf("the inbox makes web requests fail (-seed %d)", *seed)
	}

	calls := float64(runs.Load()) / float64(handled.Load())
	if t.Logf("%.2f handler calls per event", calls); calls > callsPerEvent {
		t.Errorf("more than %.1f handler calls per event (-seed %d)", callsPerEvent, *seed)
	}
}

// deliver passes the events to handle, and the requests to web, in order and inFlight at a time.
func (s workload) deliver(t *testing.T, web repository, handle func(ctx context.Context, e event) error) (requestErrors int64) {
	t.Helper()

	web.deadlocks = new(atomic.Int64)

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()

	queue := make(chan event, len(s.events))
	for _, e := range s.events {
		queue <- e
	}

	close(queue)

	require.OK(t, running.Concurrently(inFlight, func(int) error {
		for e := range queue {
			run := handle
			if e.isRequest {
				run = web.run
			}

			if err := run(ctx, e); err != nil {
				t.Errorf("event %d has failed (-seed %d): %v", e.id, *seed, err)
			}
		}

		return ctx.Err()
	}))

	return web.deadlocks.Load()
}

func (s workload) checkInvariants(t *testing.T, r repository) {
	t.Helper()

	for _, op := range busyOperations {
		if n := r.tables.Int(t, r.sql(op.violations)); n > 0 {
			t.Errorf("%d rows break the invariant %q (-seed %d)", n, op.invariant, *seed)
		}

		runs := 0

		for _, e := range s.events {
			for _, step := range e.path {
				if step.name == op.name {
					runs++
				}
			}
		}

		if op.effects != "" {
			require.Equal(t, "effects of "+op.name, r.tables.Int(t, r.sql(op.effects)), runs)
		}
	}
}
