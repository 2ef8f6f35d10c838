package pages_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestTheLetterOfARefusedEvent(t *testing.T) {
	t.Parallel()

	const (
		tile      = "<dt>Refused-event letters</dt>"
		advice    = "/docs/refused-events.md"
		staysFree = "A refused event stays free to run"
	)

	// refuse returns the path of the letter's page, and a function that handles the event after the fix.
	refuse := func(t *testing.T, db *testdb.DB) (s site, letter string, redeliver func()) {
		t.Helper()

		db.SetDuration(t, "Refusal", time.Millisecond) // a redelivery waits that long

		service := fixture.New(t, db, fixture.Consumer("billing"), fixture.Source("orders"))
		err := service.Handle("e1", func(context.Context) error { return service.Write(context.Background(), "e1") })
		require.ErrorIs(t, err, inbox.ErrRefused)

		s = open(t, service.Inbox, console.WithAuthorize(anybody), console.WithAuthorizeErase(anybody),
			console.WithAuthorizePayloads(anybody), console.WithAuthorizeEdit(anybody))

		return s, "event?id=" + testdb.Dead(t, service.Inbox)[0].Key.String(), func() {
			require.OK(t, service.Handle("e1", func(ctx context.Context) error { return service.Write(ctx, "e1") }))
		}
	}

	requirePage := func(t *testing.T, s site, path string, wanted ...string) {
		t.Helper()

		page := get(s, path)
		require.Contains(t, page, wanted...)
		require.Lacks(t, page,
			`action="requeue`, `href="edit`, "ollision letter", "but another payload", "rejected", "A redelivery is skipped", "never be handled")
	}

	testdb.ForEachDialect(t, "is counted and named, with advice instead of a requeue", func(t *testing.T, db *testdb.DB) {
		s, letter, redeliver := refuse(t, db)

		requirePage(t, s, "", tile, `#dead">1 refused-event letter<`)
		requirePage(t, s, "consumer?name=billing", tile, "refused-event letters", advice)
		requirePage(t, s, "dead", "1 in total (1 refused-event letter),", advice, staysFree)
		requirePage(t, s, "search?state=dead", ">refused<", advice, staysFree)
		requirePage(t, s, "event?id=e1", "the letter of a refused event", "which is not on record", advice, staysFree)
		requirePage(t, s, strings.Replace(letter, "event?id", "edit?key", 1), "Nothing runs the letter of a refused event")

		redeliver()
		requirePage(t, s, "event?id=e1", "Messages with this id have left letters", ">refused-event letter<", "This also erases the letters")
	})

	testdb.ForEachDialect(t, "leaves its event free after a discard", func(t *testing.T, db *testdb.DB) {
		s, letter, redeliver := refuse(t, db)

		submit(t, s, "discard", formOf(get(s, letter), "discard"))
		require.Equal(t, "stored messages", db.Count(t, "inbox_payloads"), 0)
		requirePage(t, s, letter, "which is not on record")

		redeliver()
		db.RequireOnce(t, "e1")
		requirePage(t, s, "event?id=e1", "Messages with this id have left letters")
	})

	testdb.ForEachDialect(t, "stops its event after an erasure, as the form says", func(t *testing.T, db *testdb.DB) {
		s, letter, redeliver := refuse(t, db)
		requirePage(t, s, letter, "A redelivery of a refused event is skipped afterwards")

		submit(t, s, "erase", formOf(get(s, letter), "erase"))
		require.Equal(t, "stored messages", db.Count(t, "inbox_payloads"), 0)

		redeliver()
		require.Equal(t, "effects", db.Count(t, "effects"), 0)
	})
}
