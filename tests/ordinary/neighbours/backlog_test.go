package neighbours_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var namePerEvent = inbox.WithConsumer(func(msg *message.Message) string { return msg.UUID })

// roomy has the setups whose pools keep a place for a handler without messages.
var roomy = []setup{
	{name: "a pool of 8", pool: 8, inFlight: 64, places: 6},
	{name: "a pool of 20", pool: 20, inFlight: 64, places: 18},
	{name: "a pool sized by the manual", pool: 18, inFlight: 16, places: 16},
	{name: "four busy handlers", pool: 10, inFlight: 16, busy: 4, places: 8},
	{name: "web requests", pool: 12, inFlight: 32, web: 4, places: 6},
	{name: "a nested handler", pool: 10, inFlight: 32, nested: true, places: 8},
	{name: "InTx", pool: 10, inFlight: 32, inTx: true, places: 8},
	{name: "two inboxes", pool: 10, inFlight: 32, twoInboxes: true, places: 8},
	{name: "WithTxTimeout", pool: 10, inFlight: 32, options: []inbox.Option{inbox.WithTxTimeout(time.Hour)}, places: 8},
	{name: "a consumer name for each event", pool: 10, inFlight: 32, options: []inbox.Option{namePerEvent}, places: 8},
}

// The quick handler's first event comes when the busy handlers hang. It could also be the reply for which they wait.
func TestAHandlerWorksBesideHungHandlers(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	for _, c := range roomy {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()

			db := testdb.OpenWithEffects(t, testdb.PGX)
			db.SetDuration(t, "Reserve", time.Hour) // after which a busy handler competes with the web requests

			s := c.start(t, db, time.Hour)

			// The gate keeps one place for any handler that has none. A busy handler that came late would take it, and hang.
			if len(s.slow) > 1 {
				for _, source := range s.slow {
					source <- message.NewMessage(watermill.NewUUID(), nil)
				}

				require.Eventually(t, "each busy handler has a place", func() bool { return s.begun.Load() == int64(len(s.slow)) })
			}

			s.startBacklog(t, 1)
			require.Eventually(t, "the busy handlers have their places", func() bool { return s.begun.Load() >= int64(c.places) })

			for _, id := range running.Numbered("quick%d", 5) {
				s.quick.DeliverIDs(t, id)
			}

			require.Equal(t, "running calls of the busy handlers", s.begun.Load(), int64(c.places))
		})
	}
}

func TestAFullPoolIsLoggedOnce(t *testing.T) {
	t.Parallel()

	for pool, want := range map[int]int{4: 1, 18: 0} {
		testdb.ForEach(t, []testdb.Engine{testdb.PGX}, fmt.Sprint("in a pool of ", pool), func(t *testing.T, db *testdb.DB) {
			db.SetDuration(t, "Queueing", 200*time.Millisecond)

			s := setup{pool: pool, inFlight: 16}.start(t, db, 30*time.Millisecond)
			s.startBacklog(t, pool)
			require.Eventually(t, "the end of the backlog", func() bool { return s.ended.Load() == int64(16*pool) })

			var got []watermill.LogFields

			for _, line := range s.log.Captured()[watermill.InfoLogLevel] {
				if line.Fields["pool_size"] != nil {
					got = append(got, line.Fields)
				}
			}

			require.Equal(t, "lines", len(got), want)

			for _, fields := range got {
				delete(fields, "fix")
				require.Equal(t, "fields", fields, watermill.LogFields{"consumer": "busy0", "pool_size": pool, "held_by": "busy0"})
			}
		})
	}
}

// BenchmarkBesideABacklog reports which share of its rate the quick handler keeps beside handlers that take 200 ms.
// Run it with -benchtime 1x.
func BenchmarkBesideABacklog(b *testing.B) {
	setups := slices.Clone(roomy)
	setups = append(setups, setup{name: "batches", pool: 10, inFlight: 32, options: []inbox.Option{inbox.WithBatching(16)}})

	for _, pool := range []int{1, 2, 3, 5, 100} {
		setups = append(setups, setup{name: fmt.Sprint("a pool of ", pool), pool: pool, inFlight: 3*pool + 8})
	}

	for _, c := range setups {
		b.Run(c.name, func(b *testing.B) {
			s := c.start(b, testdb.OpenWithEffects(b, testdb.PGX), 200*time.Millisecond)
			alone, _ := s.measure(b, time.Second)

			s.startBacklog(b, 20)
			s.measure(b, time.Second/2)
			quick, busy := s.measure(b, 2*time.Second)

			b.ReportMetric(0, "ns/op")
			b.ReportMetric(quick, "quick/s")
			b.ReportMetric(quick/alone, "kept")
			b.ReportMetric(busy, "busy/s")
		})
	}
}

// measure delivers events to the quick handler for a time, and returns the rates of both kinds of handler.
func (s *service) measure(b *testing.B, d time.Duration) (quick, busy float64) {
	b.Helper()

	began, endedBefore := time.Now(), s.ended.Load()

	for ; time.Since(began) < d; quick++ {
		s.quick.DeliverIDs(b, watermill.NewUUID())
	}

	seconds := time.Since(began).Seconds()

	return quick / seconds, float64(s.ended.Load()-endedBefore) / seconds
}
