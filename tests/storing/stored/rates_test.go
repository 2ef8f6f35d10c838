package stored_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestRates(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "count the events of each minute, and all of a burst", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t)
		start := time.Now()
		record := func(consumer string, n int, age, spread time.Duration) {
			for i := range n {
				ev := inbox.Event{Consumer: consumer, ID: fmt.Sprint(age, i)}
				if age > 0 {
					ev.Time = start.Add(-age + time.Duration(i)*spread/time.Duration(n))
				}

				var key any = inbox.KeyOf(ev).String()
				if k := inbox.KeyOf(ev); db.Engine.Dialect != inbox.Postgres {
					key = k[:]
				}

				db.Exec(t, "INSERT INTO "+db.Table("inbox")+" (\"key\", processed_at, consumer, source, event_id, event_type) VALUES ($1, CURRENT_TIMESTAMP, $2, '', '', '')", key, consumer)
			}
		}

		record("billing", 3, 10*time.Minute+2*time.Second, time.Second)
		record("billing", 2, 0, 0) // without a time, so they count now
		record("billing", 4, 2*time.Hour, time.Second)
		record("mailer", 900, 20*time.Minute, 100*time.Millisecond)

		rates, err := ib.Rates(t.Context())
		require.OK(t, err)
		require.Equal(t, "consumers", len(rates), 2)

		billing, mailer := rates[0], rates[1]
		require.Equal(t, "names", billing.Consumer+" "+mailer.Consumer, "billing mailer")
		require.Equal(t, "minutes", len(billing.Minutes), 60)
		require.Equal(t, "10 minutes ago", billing.Minutes[49], 3)
		require.Equal(t, "now", billing.Minutes[59], 2)
		require.Equal(t, "in all", sum(billing.Minutes), 5)

		require.Equal(t, "of the burst", sum(mailer.Minutes), 900)
		require.Equal(t, "estimated", mailer.Estimated, false)
	})

	// The console's overview reads the rates within a time limit.
	testdb.ForEach(t, []testdb.Engine{testdb.PGX, testdb.MySQL}, "do not cost a round trip for each minute", func(t *testing.T, db *testdb.DB) {
		db, line := db.ThroughWire(t)
		ib := db.New(t)

		_, err := ib.Rates(t.Context()) // prepares statements
		require.OK(t, err)

		before := line.RoundTrips.Load()
		_, err = ib.Rates(t.Context())
		require.OK(t, err)

		if n := line.RoundTrips.Load() - before; n >= 60 {
			t.Errorf("%d round trips for 60 minutes", n)
		}
	})
}

func sum(numbers []int64) (total int64) {
	for _, n := range numbers {
		total += n
	}

	return total
}
