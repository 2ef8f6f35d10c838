package retention_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/faultdriver"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// In a minute, an idle process has 20 heartbeats, 24 renewals of the lease, and 6 searches for unpublished outputs. Each case
// runs one of these rounds quickly, and the others once an hour.
func TestStatementsOfAnIdleProcess(t *testing.T) {
	t.Parallel()

	for _, round := range []struct {
		name                    string
		hasten                  func(d *timing.Durations)
		marker                  string // matches one statement of each round
		postgres, sqlite, mysql int
	}{
		{"a heartbeat", func(d *timing.Durations) { d.Heartbeat = 20 * time.Millisecond }, `\(duty, owner, last_error\)`, 2, 6, 4},
		{"the lease", func(d *timing.Durations) { d.UpkeepLease = time.Second }, `\(duty, owner, ends_at\)`, 1, 5, 6},
		{"a search for outputs", func(d *timing.Durations) { d.Resend = 60 * time.Millisecond }, `ORDER BY .\.waits_since`, 4, 4, 3},
	} {
		testdb.ForEach(t, testdb.All, round.name, func(t *testing.T, db *testdb.DB) {
			if db.IsVitess() { // its sessions need further statements
				return
			}

			counted, connector := throughCounter(t, db)
			counted.SetTiming(t, func(d *timing.Durations) {
				d.Heartbeat, d.UpkeepLease, d.Resend = time.Hour, time.Hour, time.Hour
				d.AutocommitPause = 0 // on a busy machine, a round may be slow
				round.hasten(d)
			})

			broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
			t.Cleanup(func() { require.OK(t, broker.Close()) })

			ib := fixture.New(t, counted).Inbox
			_, err := ib.Publisher("events", broker)
			require.OK(t, err)
			fixture.StartUpkeep(t, ib)

			// The first rounds also count the statements of the upkeep's first duties.
			want := map[inbox.Dialect]int{inbox.Postgres: round.postgres, inbox.SQLite: round.sqlite, inbox.MySQL: round.mysql}[db.Engine.Dialect]

			require.Eventually(t, fmt.Sprintf("three rounds in a row have %d statements", want), func() bool {
				rounds := countRounds(connector.Passed(), regexp.MustCompile(round.marker))

				return slices.Equal(rounds[max(len(rounds)-3, 0):], []int{want, want, want})
			})
		})
	}
}

// throughCounter opens a second pool on the database, whose connector records all calls.
func throughCounter(t *testing.T, db *testdb.DB) (*testdb.DB, *faultdriver.Connector) {
	t.Helper()

	dsn := db.DSN
	if db.Engine.Dialect == inbox.MySQL { // otherwise the driver declines a statement with arguments, which is then recorded twice
		dsn += "&interpolateParams=true"
	}

	return faultdriver.Open(t, testdb.Reopen(t, db.Engine, dsn, db.Schema))
}

// countRounds returns the number of statements up to each marker, including BEGIN and COMMIT.
func countRounds(calls []string, marker *regexp.Regexp) (rounds []int) {
	statements := 0

	for _, call := range calls {
		if call == "connect" || strings.HasPrefix(call, "prepare ") {
			continue
		}

		if statements++; marker.MatchString(call) {
			rounds, statements = append(rounds, statements), 0
		}
	}

	return rounds
}
