package partitions_test

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// statusInConsole returns the last cell of a partition's row on the console's page of the upkeep.
func statusInConsole(t *testing.T, ib *inbox.Inbox, end string) string {
	t.Helper()

	handler, err := console.New(ib)
	require.OK(t, err)

	page := httptest.NewRecorder()
	handler.ServeHTTP(page, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/upkeep", nil))

	row := regexp.MustCompile(`>inbox_p_` + end + `</th>.*\n.*<td>([^<]*)</td></tr>`).FindStringSubmatch(page.Body.String())
	if row == nil {
		t.Fatalf("no partition %s in\n%s", end, page.Body)
	}

	return row[1]
}

func TestTheConsole(t *testing.T) {
	t.Parallel()

	forOneDriver(t, "says why a partition is kept, until the upkeep drops it", func(t *testing.T, db *testdb.DB) {
		end, events := withOld(t, db)
		ib := db.New(t, partitioned, inbox.WithRetention(retention))
		tomorrow := today().Add(day)

		requireStatus := func(want string, isDropped bool) {
			t.Helper()
			require.Equal(t, "the status", statusInConsole(t, ib, end), want)
			require.OK(t, duty(t, db.DB, db, retention).KeepPartitions(t.Context()))
			require.Equal(t, "dropped", !slices.Contains(names(t, ib), "inbox_p_"+end), isDropped)
		}

		require.Equal(t, "without a retention", statusInConsole(t, db.New(t), end), "complete")

		age(t, db, end, 3*day+time.Hour)
		requireStatus("expires in 3 days", false)
		require.Equal(t, "tomorrow's partition", statusInConsole(t, ib, hour(tomorrow)), "receives new events")
		require.Equal(t, "the default partition", statusInConsole(t, ib, "default"), "default partition")

		age(t, db, end, retention+time.Minute)
		db.Exec(t, "UPDATE "+db.Table("inbox")+" SET processed_at = NULL WHERE event_id = $1", events[0])
		requireStatus("has unprocessed events or dead letters", false)

		db.Exec(t, "DELETE FROM "+db.Table("inbox")+" WHERE event_id = $1", events[0])

		const expired = "expired; the next run drops it, unless it has an unpublished message"

		invoicing, unsent := fixture.NewInvoicing(t, db.New(t, consumer)), eventAt(longAgo())
		invoicing.LeaveUnsent(t, unsent)
		age(t, db, end, retention+time.Minute)
		requireStatus(expired, false)

		invoicing.Send(t, unsent)
		require.Eventually(t, "the invoice is deleted", func() bool { return db.Count(t, "inbox_outputs") == 0 })
		requireStatus(expired, true)
	})
}
