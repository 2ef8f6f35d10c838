package retention_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func errorOf(e inbox.Entry) error { return errors.New(e.LastError) }

// bury makes dead letters of events.
func bury(t testing.TB, s *service, ids ...string) {
	t.Helper()

	var letters []*message.Message
	for _, id := range ids {
		letters = append(letters, newMessage(id))
	}

	testdb.Bury(t, s.Inbox, billing, "", errRefused, letters...)
}

// newArchivingService keeps dead letters for an hour, and returns the calls of its archive.
func newArchivingService(t testing.TB, db *testdb.DB) (*service, <-chan []inbox.Entry) {
	t.Helper()

	archived := make(chan []inbox.Entry, 10)
	archive := func(_ context.Context, entries []inbox.Entry) error {
		archived <- entries

		return nil
	}

	return newService(t, db, inbox.WithDeadLetterRetention(time.Hour), inbox.WithArchive(archive)), archived
}

// Reported in gears-rust 4731
func TestDeadLetterRetention(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "old dead letters are archived with payload and last error, and their events stay recorded", withSmallPool(func(t *testing.T, db *testdb.DB) {
		s, archived := newArchivingService(t, db)

		bury(t, s, "old")
		s.shift(t, "inbox_payloads", "dead_at", 2*time.Hour)
		bury(t, s, "young")
		fixture.StartUpkeep(t, s.Inbox)

		entries := require.Await(t, "the archive", archived)
		require.Equal(t, "archived", len(entries), 1)
		require.Equal(t, "event", entries[0].Event.ID, "old")
		require.Equal(t, "payload", string(entries[0].Message.Payload), "order old")
		require.Equal(t, "state", entries[0].State, inbox.StateDead)
		require.ErrorNames(t, errorOf(entries[0]), "card was refused")

		require.Eventually(t, "one dead letter is left", func() bool { return s.Count(t, "inbox_payloads") == 1 })

		dead := testdb.Dead(t, s.Inbox)
		require.Equal(t, "dead letter", dead[0].Event.ID, "young")

		s.process(t, "old") // a duplicate
		s.RequireOnce(t)
		require.Equal(t, "processed", s.Int(t, "SELECT count(*) FROM "+s.Table("inbox")+" WHERE processed_at IS NOT NULL"), 1)

		expired := testdb.Entries(t, s.Inbox, inbox.Filter{EventID: "old"})[0]
		require.Equal(t, "resolution", expired.Resolution.Kind, inbox.ResolutionExpired)
		require.ErrorNames(t, errorOf(expired), "card was refused")

		require.Eventually(t, "the record is purged", func() bool {
			n, err := s.Inbox.Purge(t.Context(), 0)
			require.OK(t, err)

			return n == 1
		})
		require.Equal(t, "archived resolution", require.Await(t, "the archive", archived)[0].Resolution, expired.Resolution)
	}))

	testdb.ForEachDialect(t, "with an archive, those that only a newer version can read are left to it", withSmallPool(func(t *testing.T, db *testdb.DB) {
		s, archived := newArchivingService(t, db)

		bury(t, s, everyKind(6)...) // more than a batch has
		s.Exec(t, "UPDATE "+s.Table("inbox_payloads")+" SET message = "+map[bool]string{true: "'\\x02'", false: "x'02'"}[db.Engine.Dialect == inbox.Postgres])
		bury(t, s, "old")
		s.shift(t, "inbox_payloads", "dead_at", 2*time.Hour)
		fixture.StartUpkeep(t, s.Inbox)

		entries := require.Await(t, "the archive", archived)
		require.Equal(t, "archived", len(entries), 1)
		require.Equal(t, "event", entries[0].Event.ID, "old")
		require.Eventually(t, "the others are left", func() bool { return s.Count(t, "inbox_payloads") == 4*6 })
	}))

	testdb.ForEachDialect(t, "one pass removes more dead letters than a batch has", withSmallPool(func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, inbox.WithDeadLetterRetention(time.Hour))
		bury(t, s, everyKind(30)...)
		s.shift(t, "inbox_payloads", "dead_at", 2*time.Hour)
		fixture.StartUpkeep(t, s.Inbox)
		s.AwaitEmptyQueue(t)
	}))

	testdb.ForEachDialect(t, "without the option, dead letters stay for ever, whatever the retention is", withSmallPool(func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, inbox.WithRetention(time.Hour))
		bury(t, s, "dead")
		s.shift(t, "inbox_payloads", "dead_at", 100_000*time.Hour)
		s.shift(t, "inbox", "received_at", 100_000*time.Hour)
		s.process(t, "processed")
		s.makeOld(t, 2*time.Hour)
		fixture.StartUpkeep(t, s.Inbox)
		require.Eventually(t, "the processed event is gone", func() bool { return s.Count(t, "inbox") == 1 })
		s.requireRows(t, "inbox_payloads", 1)
	}))
}
