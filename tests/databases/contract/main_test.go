// Package contract_test tests the statements that claim, lease, complete and delete, on every engine and without sampling.
//
// A contract arranges rows, calls one of the engine's methods, and compares all tables. Beside the rows that the method must change, it
// has a row for each condition in the SQL, which only that condition protects. So a new condition needs a new row.
package contract_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) { leaks.Verify(m) }

func TestAnEngine(t *testing.T) {
	t.Parallel()

	var databases []*database
	for _, e := range testdb.Included(t, testdb.PGX, testdb.SQLite, testdb.MySQL) {
		databases = append(databases, open(t, e))
	}

	checkAll(t, databases, slices.Concat(claims, storing, leases, completions, ordering, results, purges, resolutions, upkeep, locks, limits))
}

func TestAPartitionedLedger(t *testing.T) {
	t.Parallel()

	for _, e := range testdb.Included(t, testdb.PGX) {
		checkAll(t, []*database{open(t, e, inbox.WithPartitioning(24*time.Hour))}, partitions)
	}
}

type contract struct {
	sentence string
	only     []testdb.Engine // nil means all engines
	when     action
	rows     []row
}

// A row is an event with its data in all tables. given is its state, and then lists what must change; see [state].
type row struct{ name, given, then string }

type engine interface {
	store.Engine
	queue.Statements
	operator.Statements
}

// A database serves one contract at a time, because creating the tables costs far more than emptying them.
type database struct {
	engine

	db    *testdb.DB
	store *store.DB
	inUse sync.Mutex
}

func open(t *testing.T, e testdb.Engine, opts ...inbox.Option) *database {
	t.Helper()

	db := testdb.Open(t, e)
	db.New(t, opts...)

	pool := db
	if e == testdb.MySQL { // the mode only refuses statements, so a statement that passes with it also passes without it
		pool = testdb.Reopen(t, e, db.DSN+"&sql_safe_updates=1", db.Schema)
	}

	s := pool.Store(t)

	return &database{engine: s.Engine.(engine), db: db, store: s}
}

func checkAll(t *testing.T, databases []*database, contracts []contract) {
	t.Helper()

	for _, c := range contracts {
		included := slices.DeleteFunc(slices.Clone(databases), func(d *database) bool {
			return c.only != nil && !slices.Contains(c.only, d.db.Engine)
		})
		if len(included) == 0 {
			continue
		}

		t.Run(c.sentence, func(t *testing.T) {
			t.Parallel()

			for _, d := range included {
				t.Run(d.db.Engine.Name, func(t *testing.T) {
					t.Parallel()
					c.check(t, d)
				})
			}
		})
	}
}

func (c contract) check(t *testing.T, d *database) {
	d.inUse.Lock()
	defer d.inUse.Unlock()

	ctx, cancel := context.WithTimeout(t.Context(), require.Patience)
	defer cancel()

	w := &world{database: d, t: t, ctx: ctx, now: time.Now().UTC()}
	for i, r := range c.rows {
		given := parse(t, r.given)
		w.events = append(w.events, event{given, identity.Key{keyRanges[given["key"]], byte(i + 1)}})
	}

	w.arrange()

	returnedKeys, err := c.when(w)
	require.OK(t, err)

	states := w.read()

	for i, r := range c.rows {
		key := w.events[i].key

		got := states[key]
		if returnedKeys[key] {
			got["returned"] = "true"
		}

		if want := parse(t, r.given+" "+r.then); got.String() != want.String() {
			t.Errorf("%s:\n got %s\nwant %s", r.name, got, want)
		}
	}
}
