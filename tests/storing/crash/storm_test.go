package crash

import (
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// consumers are those of the storm: they write their effects in InTx, in the middleware's transaction, and in none.
var consumers = []string{"once", "same", "plain"}

// forEach runs fn for each of the engines, in parallel, and for both servers unless the run samples engines.
func forEach(t *testing.T, engines []testdb.Engine, fn func(t *testing.T, engine testdb.Engine)) {
	t.Helper()

	switch {
	case running.All():
		engines = testdb.Servers
	case !running.SamplesEngines():
		engines = []testdb.Engine{testdb.PQ, testdb.MySQL}
	}

	for _, engine := range testdb.Included(t, engines...) {
		t.Run(engine.Name, func(t *testing.T) {
			t.Parallel()
			fn(t, engine)
		})
	}
}

// tables are a migrated inbox, and tables for effects without unique constraints.
type tables struct{ *testdb.DB }

func newTables(t *testing.T, db *testdb.DB) tables {
	t.Helper()
	db.New(t)

	for _, name := range consumers {
		db.Exec(t, "CREATE TABLE "+db.Table(name)+" (event text NOT NULL)")
	}

	return tables{db}
}

// args returns the arguments of a worker that uses these tables.
func (db tables) args(more ...string) []string {
	return append([]string{"-driver=" + db.Engine.Driver, "-dsn=" + db.DSN, "-schema=" + db.Schema}, more...)
}

// unfinished returns the number of stored messages and unprocessed events.
func (db tables) unfinished(t *testing.T) int {
	t.Helper()

	return db.Int(t, `SELECT (SELECT count(*) FROM `+db.Table("inbox_payloads")+`)
		+ (SELECT count(*) FROM `+db.Inbox()+` WHERE processed_at IS NULL)`)
}

// effects are what a handler has written: so many rows, about so many events.
type effects struct{ Rows, Events int }

func (db tables) effects(t *testing.T, table string) (e effects) {
	t.Helper()

	require.OK(t, db.QueryRowContext(t.Context(), `SELECT count(*), count(DISTINCT event) FROM `+db.Table(table)).Scan(&e.Rows, &e.Events))

	return e
}

func await(t *testing.T, what string, condition func() bool) {
	t.Helper()
	require.EventuallyWithin(t, 5*time.Minute, what, condition)
}
