package crash

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/storing/crash/worker"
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

// service is a migrated inbox, a table without unique constraints for each consumer's effects, and the workers.
type service struct {
	*testdb.DB

	workers *process.Fleet
	spec    worker.Spec // of the next worker
}

func newService(t *testing.T, db *testdb.DB, handlers ...string) *service {
	t.Helper()
	db.New(t)

	for _, name := range consumers {
		db.Exec(t, "CREATE TABLE "+db.Table(name)+" (event text NOT NULL)")
	}

	return &service{
		DB:   db,
		spec: worker.Spec{Database: process.DatabaseOf(db), Topic: "orders", Handlers: handlers},
		workers: &process.Fleet{
			Variable: workerVariable, KnownRace: process.ReconnectRace,
			Env: []string{"GOGC=100"}, // the limits on a worker's memory assume the default
		},
	}
}

// start runs a worker, and returns when its router is running.
func (s *service) start(t *testing.T) *process.Instance {
	t.Helper()

	return s.workers.Start(t, s.spec)
}

// release is the line that lets a worker's handlers "hold" and "gate" continue.
const release = "go"

// effects returns the event of each row that a consumer has written.
func (s *service) effects(t *testing.T, consumer string) []string {
	t.Helper()

	return s.Lines(t, "SELECT event FROM "+s.Table(consumer))
}

// requireOnce fails unless a consumer has written one row for each of the first events, and no other.
func (s *service) requireOnce(t *testing.T, consumer string, events int) {
	t.Helper()
	process.RequireOnce(t, "the effects of "+consumer, eventNames(events), s.effects(t, consumer))
}
