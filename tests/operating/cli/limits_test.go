package cli_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// pile is a number of equal stored messages. Its times are years, and 0 is NULL.
type pile struct {
	count, queues, attempts        int
	received, due, notBefore, dead int
	leased                         bool
}

// pileUp stores messages with SQL. Their event ids are numbers, which continue those of the previous pile.
func (s *station) pileUp(t *testing.T, p pile) {
	id := func(n int) string {
		if s.Engine.Dialect == inbox.Postgres {
			return fmt.Sprintf("'8%031x'", n)
		}

		return fmt.Sprintf("x'8%031x'", n)
	}
	at := func(year int) string {
		switch {
		case year == 0:
			return "NULL"
		case s.Engine.Dialect == inbox.SQLite:
			return fmt.Sprint(time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC).UnixMilli())
		default:
			return fmt.Sprintf("'%d-01-01'", year)
		}
	}

	owner := "NULL"
	if p.leased {
		owner = id(1)
	}

	var events, messages []string

	first := s.Count(t, "inbox")
	for n := first; n < first+p.count; n++ {
		events = append(events, fmt.Sprintf("(%s, '%d-01-01', 'billing', '', '%d', '')", id(n), p.received, n))
		messages = append(messages, fmt.Sprintf("(%s, %s, %d, %d, %s, %s, %s, %s, '')",
			id(n), id(n%cmp.Or(p.queues, 1)), n, p.attempts, at(p.due), at(p.notBefore), at(p.dead), owner))
	}

	s.Exec(t, "INSERT INTO "+s.Table("inbox")+` ("key", received_at, consumer, source, event_id, event_type) VALUES `+
		strings.Join(events, ", "))
	s.Exec(t, "INSERT INTO "+s.Table("inbox_payloads")+
		` ("key", queue, ordering_key, attempts, due_at, not_before, dead_at, owner, message) VALUES `+strings.Join(messages, ", "))
}

// newCrowdedStation has 25 queues, so that Inbox.Stats stops counting at 1,000 messages of a kind in each.
func newCrowdedStation(t *testing.T, db *testdb.DB) *station {
	s := newStation(t, db)
	s.pileUp(t, pile{count: 25, queues: 25, received: 2001, due: 2100, notBefore: 2100})

	return s
}

func TestChecksAreRightBeyondTheirLimits(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, allDialects, "dead letters are counted up to the threshold", func(t *testing.T, db *testdb.DB) {
		s := newCrowdedStation(t, db)
		s.pileUp(t, pile{count: 1100, attempts: 1, received: 2001, dead: 2002})

		_, complaint := s.run(t, negative, "status", "--fail-if-dead=1100")
		requireLine(t, complaint, "1100 dead letters")
		s.run(t, done, "status", "--fail-if-dead=1101")
	})
	testdb.ForEach(t, allDialects, "delayed messages hide no late event", func(t *testing.T, db *testdb.DB) {
		s := newCrowdedStation(t, db)
		s.pileUp(t, pile{count: 1010, received: 2001, due: 2100, notBefore: 2100})
		s.pileUp(t, pile{count: 1, received: 2001, notBefore: 2100}) // waits for its ordering key too
		s.run(t, done, "status", "--fail-if-stale=10m")
		s.pileUp(t, pile{count: 1, attempts: 1, received: 2002, due: 2101})

		out, note := s.run(t, done, "stale")
		require.Contains(t, strings.Split(out, "\n")[1], "waiting")
		require.Equal(t, "delayed messages", strings.Count(out, "received"), 999)
		requireLine(t, note, "there may be more")

		require.Lacks(t, s.page(t, "events?state=waiting"), "No event is in this state")

		s.run(t, negative, "status", "--fail-if-stale=10m")
	})
	testdb.ForEach(t, pgxAndMySQL, "a copy sees a lease behind other messages", func(t *testing.T, db *testdb.DB) {
		s := newCrowdedStation(t, db)
		s.pileUp(t, pile{count: 1010, attempts: 1, received: 2001, due: 2100})
		s.pileUp(t, pile{count: 1, attempts: 1, received: 2001, due: 2101, leased: true})

		_, err := s.ib.CopyUnfinished(t.Context(), testdb.Open(t, testdb.SQLite).New(t))
		require.ErrorNames(t, err, "holds leases")
	})
}
