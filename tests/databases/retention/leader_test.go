package retention_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var errRefused = errors.New("the card was refused")

func newMessage(id string) *message.Message {
	return message.NewMessage(id, message.Payload("order "+id))
}

const childVariable = "INBOX_TEST_UPKEEP_CHILD"

// hangInArchive is a process that does the upkeep, and hangs in its archive function.
func hangInArchive(database process.Database) error {
	db, err := database.Open()
	if err != nil {
		return err
	}

	ib, err := db.NewInbox(inbox.WithRetention(time.Hour),
		inbox.WithArchive(func(context.Context, []inbox.Entry) error {
			fmt.Println("archiving")
			select {}
		}))
	if err != nil {
		return err
	}

	return ib.Run(context.Background())
}

// The test waits for longer than a lease, so all engines run in parallel.
func TestLeader(t *testing.T) {
	t.Parallel()

	const leaseTime = 10 * time.Second

	engines := testdb.Included(t, testdb.All...)
	services := make([]*service, len(engines))
	children := make([]*process.Process, len(engines))

	for i, engine := range engines {
		db := testdb.OpenWithEffects(t, engine)

		s := newService(t, db, inbox.WithRetention(time.Hour))
		s.process(t, "e1", "e2")
		s.makeOld(t, 2*time.Hour)

		children[i] = process.Start(t, childVariable, process.DatabaseOf(db))
		require.Equal(t, "the child is", require.Await(t, "the child to work", children[i].Lines), "archiving")
		fixture.StartUpkeep(t, s.Inbox)

		services[i] = s
	}

	began := time.Now()

	require.Eventually(t, "a lease would have ended", func() bool { return time.Since(began) > leaseTime+leaseTime/4 })

	for i, s := range services {
		s.requireRows(t, "inbox", 2) // the child has renewed its lease, so nobody else has purged
		children[i].Kill(t)
		require.Equal(t, "leases that outlast their owner by more than 10 s", s.leasesLongerThan(t, leaseTime), 0)
	}

	for _, s := range services {
		require.Eventually(t, "old rows are gone on "+s.Engine.Name, func() bool { return s.Count(t, "inbox") == 0 })
	}
}

// leasesLongerThan counts the upkeep leases that end more than d from now, by the database's clock.
func (s *service) leasesLongerThan(t *testing.T, d time.Duration) int {
	t.Helper()

	limit := map[inbox.Dialect]string{
		inbox.Postgres: "clock_timestamp() + %d * interval '1 ms'",
		inbox.MySQL:    "utc_timestamp(6) + INTERVAL %d * 1000 MICROSECOND",
		inbox.SQLite:   "unixepoch('subsec') * 1000 + 1 + %d",
	}[s.Engine.Dialect]

	return s.Int(t, "SELECT count(*) FROM "+s.Table("inbox_upkeep")+" WHERE duty = 'lead' AND ends_at > "+fmt.Sprintf(limit, d.Milliseconds()))
}
