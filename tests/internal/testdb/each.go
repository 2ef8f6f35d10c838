package testdb

import (
	"hash/fnv"
	"io"
	"slices"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// Included returns the engines whose servers this run includes, see [servers.Included].
func Included(t testing.TB, engines ...Engine) []Engine {
	t.Helper()

	return slices.DeleteFunc(slices.Clone(engines), func(e Engine) bool {
		return slices.Contains(leftOut, e) || (e.Dialect != inbox.SQLite && !servers.Included(t, e.Server()))
	})
}

var leftOut []Engine

// keepOnly leaves the other engines out of a run that tests one driver.
func keepOnly(e Engine) {
	leftOut = slices.DeleteFunc([]Engine{PQ, PGX, SQLite, MySQL}, func(other Engine) bool { return other == e })
	All, Postgres, Servers = []Engine{e}, []Engine{e}, []Engine{e}
}

// Dialects returns an engine of each dialect for the case with this number. The PostgreSQL drivers take turns.
func Dialects(number int) []Engine { return withOneDriver(All, uint32(number)) }

// Default returns the engine for a test that needs any database: lib/pq, or SQLite in a run without PostgreSQL.
func Default() Engine {
	if servers.Omitted(PQ.Server()) {
		return SQLite
	}

	return PQ
}

// Sample returns the included engines for the subtest with this name. Two kinds of run leave out repetitions, and use one of the
// PostgreSQL drivers for a test. The choice is the same in every run.
//
//   - With -short, a test that SQLite can run is not repeated on a server, where creating the tables costs more than most tests.
//   - With INBOX_TEST_SAMPLE, only every fifth test that PostgreSQL can run is repeated on the other engines.
//
// The suite databases/contract tests each engine's SQL without sampling.
func Sample(t *testing.T, name string, engines ...Engine) []Engine {
	t.Helper()

	hash := hashName(t, name)

	switch {
	case testing.Short() && slices.Contains(engines, SQLite):
		engines = []Engine{SQLite}
	case testing.Short():
		engines = withOneDriver(engines, hash)
	case running.SamplesEngines():
		engines = withOneDriver(engines, hash)

		if i := slices.IndexFunc(engines, func(e Engine) bool { return e.Dialect == inbox.Postgres }); i >= 0 && hash%5 != 0 {
			engines = []Engine{engines[i]}
		}
	}

	return Included(t, engines...)
}

// Test is the body of a test that has its own database. A suite adds its set-up by wrapping a Test.
type Test = func(t *testing.T, db *DB)

// ForEach runs fn as a subtest for each engine in the [Sample], in parallel. Each subtest has its own database with an effects
// table. sentence says what behaviour fn tests.
func ForEach(t *testing.T, engines []Engine, sentence string, fn Test) {
	t.Helper()

	if engines = Sample(t, sentence, engines...); len(engines) == 0 {
		return
	}

	t.Run(sentence, func(t *testing.T) {
		t.Parallel()

		for _, engine := range engines {
			t.Run(engine.Name, func(t *testing.T) {
				t.Parallel()

				fn(t, OpenWithEffects(t, engine))
			})

			if engine == SQLite && repeatsWithoutTxLock {
				t.Run(engine.Name+"_without_txlock", func(t *testing.T) {
					t.Parallel()

					fn(t, OpenWithEffects(t, engine).WithoutTxLock(t))
				})
			}
		}
	})
}

// ForEachDialect is ForEach with SQLite, MySQL and one of the PostgreSQL drivers, for behaviour that does not depend on the driver.
// With [running.All], it uses both drivers.
func ForEachDialect(t *testing.T, sentence string, fn Test) {
	t.Helper()

	engines := All
	if !running.All() {
		engines = withOneDriver(engines, hashName(t, sentence))
	}

	ForEach(t, engines, sentence, fn)
}

// withOneDriver removes one of the PostgreSQL drivers if engines has both.
func withOneDriver(engines []Engine, hash uint32) []Engine {
	if !slices.Contains(engines, PQ) || !slices.Contains(engines, PGX) {
		return engines
	}

	removed := []Engine{PGX, PQ}[hash%2]

	return slices.DeleteFunc(slices.Clone(engines), func(e Engine) bool { return e == removed })
}

// hashName spreads tests over engines in the same way in every run.
func hashName(t *testing.T, sentence string) uint32 {
	t.Helper()

	h := fnv.New32a()
	_, _ = io.WriteString(h, t.Name()+sentence)

	return h.Sum32()
}
