package cli_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const refusedEventsPage = "/docs/refused-events.md"

// withRefusedEvent leaves the letter of the event e1, whose handler writes without its context.
func withRefusedEvent(t testing.TB, db *testdb.DB) *scene {
	t.Helper()

	db.SetDuration(t, "Refusal", time.Millisecond) // a redelivery waits that long

	service := fixture.New(t, db, fixture.Consumer("billing"), fixture.Source("orders"))
	err := fixture.Handle(service.Inbox, message.NewMessage("e1", []byte("secret payload of e1")), func(context.Context) error {
		return service.Write(context.Background(), "e1")
	})
	require.ErrorIs(t, err, inbox.ErrRefused)

	return &scene{station: &station{DB: db, ib: service.Inbox}, key: testdb.Dead(t, service.Inbox)[0].Key.String()}
}

func TestTheLetterOfARefusedEvent(t *testing.T) {
	t.Parallel()

	requireRuns := func(t *testing.T, s *scene) {
		t.Helper()

		calls := 0

		require.OK(t, fixture.Handle(s.ib, message.NewMessage("e1", nil), func(context.Context) error {
			calls++

			return nil
		}))
		require.Equal(t, "calls for the redelivered event", calls, 1)
	}

	testdb.ForEach(t, pgxAndSQLite, "is counted and named", func(t *testing.T, db *testdb.DB) {
		s := withRefusedEvent(t, db)

		for command, want := range map[string]string{
			"status --fail-if-dead=1": `billing has 1 refused-event letter, not counted as dead: inbox dead --error "refused event"`,
			"status --json":           `"collisions":0,"refused":1`,
			"dead --error refused":    "billing: refused: inbox: letter of a refused event",
			"dead --json":             `"refused":true`,
			"show e1":                 refusedEventsPage,
			"show e1 --json":          `"refused":true`,
		} {
			out, _ := s.run(t, done, strings.Fields(command)...)
			require.Contains(t, out, want)
			require.Equal(t, command+" names a collision letter", strings.Contains(out, "collision letter"), false)
		}

		s.run(t, negative, "dead", "--error", "collision letter")
	})

	testdb.ForEach(t, pgxAndSQLite, "is left out of every requeue", func(t *testing.T, db *testdb.DB) {
		s := withRefusedEvent(t, db)

		for _, command := range []string{
			"requeue " + s.key, "requeue --collisions " + s.key, "retry " + s.key, "edit --replace secret --with open " + s.key,
			"requeue --all --yes", "requeue --collisions --all --yes",
		} {
			_, said := s.run(t, negative, strings.Fields(command)...)
			require.Contains(t, said, "nothing runs the letter of a refused event", refusedEventsPage)
		}

		testdb.Bury(t, s.ib, "mailer", "orders", errors.New("declined"), message.NewMessage("e2", nil))

		_, counted := s.run(t, negative, "requeue", "--all")
		require.Contains(t, counted, "left out 1 refused-event letter;", "1 dead letter matches")

		out, _ := s.run(t, done, "requeue", "--all", "--yes")
		require.Contains(t, out, "1 requeued")
		require.Equal(t, "the remaining dead letter", testdb.Dead(t, s.ib)[0].Key.String(), s.key)
	})

	testdb.ForEach(t, pgxAndSQLite, "is discarded as the help says", func(t *testing.T, db *testdb.DB) {
		s := withRefusedEvent(t, db)

		help, _ := s.run(t, done, "discard", "--help")
		require.Contains(t, help, "leaves that event free to run")

		s.run(t, done, "discard", s.key)
		requireRuns(t, s)
	})

	testdb.ForEach(t, pgxAndSQLite, "is erased by the event's id", func(t *testing.T, db *testdb.DB) {
		s := withRefusedEvent(t, db)

		_, asked := s.run(t, negative, "erase", "e1")
		require.Contains(t, asked, s.key, "add --yes to erase 1 refused-event letter;", "its redeliveries are then skipped")
		require.Lacks(t, asked, "still handled")

		out, _ := s.run(t, done, "erase", "e1", "--yes")
		require.Contains(t, out, "1 erased")
		require.Equal(t, "stored messages", db.Count(t, "inbox_payloads"), 0)
		require.Equal(t, "the event is recorded as erased", s.entry(t, "e1").Erasure != nil, true)
	})
}
