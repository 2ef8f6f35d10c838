package cli_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestErasingAListOfIDs(t *testing.T) {
	t.Parallel()

	erasesExactly := func(t *testing.T, db *testdb.DB) {
		s, long := newStation(t, db), strings.Repeat("x", 300)
		ids := []string{"a", "007", `{"a\b", NULL}`, "order\u00a017", long + "1", importedUUID}
		spared := []string{"A", "7", long + "2"}
		s.bury(t, append(ids, spared...)...)

		list := strings.Replace(strings.Join(ids, "\n"), importedUUID, strings.ToUpper(importedUUID), 1)
		s.run(t, negative, "erase", "unknown", "--yes")

		out, _ := s.run(t, done, "erase", list, "--yes")
		requireLine(t, out, "6 erased")

		for _, id := range spared {
			require.Equal(t, "the state of "+id, s.entry(t, id).State, inbox.StateDead)
		}
	}

	for _, engine := range allDialects { // each has its own statement, so a sample must not leave any out
		testdb.ForEach(t, []testdb.Engine{engine}, fmt.Sprint("erases exactly these events on ", engine.Dialect), erasesExactly)
	}
}

// BenchmarkErasingByID fails if the cost per id doubles when the list and the table both grow tenfold, as it does if
// each id scans the table. Use -benchtime 1x.
func BenchmarkErasingByID(b *testing.B) {
	var small, large time.Duration

	b.Run("10 ids", func(b *testing.B) { small = erasePerID(b, 10) })
	b.Run("100 ids", func(b *testing.B) { large = erasePerID(b, 100) })

	if small > 0 && large > 2*small {
		b.Errorf("an id costs %s in the large table, and %s in the small table", large, small)
	}
}

// erasePerID returns the time per id that inbox erase takes on PostgreSQL, in a table with 2,000 rows per id.
func erasePerID(b *testing.B, ids int) time.Duration {
	b.Helper()

	const rowsPerID = 2_000

	s := newStation(b, testdb.Open(b, testdb.PGX))
	s.Exec(b, `INSERT INTO `+s.Table("inbox")+` (key, received_at, processed_at, consumer, source, event_id, event_type)
		SELECT md5(i::text)::uuid, now(), now(), 'billing', 'orders', 'e' || i, '' FROM generate_series(1, $1::int) AS i`, ids*rowsPerID)
	s.Exec(b, `ANALYZE `+s.Table("inbox"))

	var list strings.Builder
	for i := range ids {
		fmt.Fprintf(&list, "e%d\n", i*rowsPerID+1)
	}

	for b.Loop() {
		c := s.command("erase", "-", "--yes")
		c.Stdin = strings.NewReader(list.String())
		run(b, c, done)
	}

	perID := b.Elapsed() / time.Duration(b.N*ids)
	b.ReportMetric(float64(perID.Microseconds()), "µs/id")

	return perID
}
