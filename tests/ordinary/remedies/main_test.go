// Package remedies_test follows the manual's advice literally. Each page has a file with a table of [remedy] cases.
//
// `make docs` fails if a case's heading is gone from its page, or if a section with a table of remedies has no case.
package remedies_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	running.SetParallel(8) // the cases mostly wait for the end of an outage
	leaks.Verify(m)
}

// remedy is a piece of advice, and a service that needs it.
type remedy struct {
	name string

	// sections are the headings that give the advice, as links from the top of the repository. They must be string
	// literals, because `make docs` reads this source.
	sections []string

	// engines is nil for all engines. If it leaves an engine out, the page must say why.
	engines []testdb.Engine

	// run runs the service, which follows the advice if s.follows is set. It returns what the owner would notice.
	run func(t *testing.T, s *shop) string

	// The results of run without and with the advice. problem is "" for an instruction that has no wrong alternative.
	problem, want string
}

// follow stages each problem on one engine, and applies its remedy on all engines.
func follow(t *testing.T, remedies []remedy) {
	t.Helper()

	for _, r := range remedies {
		engines := r.engines
		if engines == nil {
			engines = []testdb.Engine{testdb.PQ, testdb.MySQL, testdb.SQLite}
		}

		if r.problem != "" && running.Slow(t) {
			testdb.ForEach(t, engines[:1], r.name+" is needed", func(t *testing.T, db *testdb.DB) {
				require.Equal(t, "the result without the remedy", r.run(t, newShop(t, db, false)), r.problem)
			})
		}

		testdb.ForEach(t, engines, r.name, func(t *testing.T, db *testdb.DB) {
			s := newShop(t, db, true)
			require.Equal(t, "the result", r.run(t, s), r.want)
			require.Equal(t, "warnings", s.warnings(), nil)
		})
	}
}

// followInBothWirings also runs each case in a service without a poison queue, Retry and Timeout.
func followInBothWirings(t *testing.T, remedies []remedy) {
	t.Helper()

	for _, r := range remedies {
		ordinary := r
		ordinary.name += " in the ordinary service"
		ordinary.run = func(t *testing.T, s *shop) string {
			s.isOrdinary = true

			return r.run(t, s)
		}

		follow(t, []remedy{r, ordinary})
	}
}
