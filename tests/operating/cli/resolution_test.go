package cli_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// runAs calls the program under a login, and expects it to succeed.
func (s *station) runAs(t testing.TB, login string, args ...string) {
	t.Helper()

	c := s.command(args...)
	c.Env = append(c.Env, "SUDO_USER=", "USER="+login)
	run(t, c, done)
}

func TestAnEventThatWasGivenUp(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "does not look handled", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.bury(t, "discarded", "cancelled", "erased")

		s.process(t, "paid")
		require.Equal(t, "steps of handled events", db.Count(t, "inbox_steps"), 0)

		s.runAs(t, "ann", "discard", "discarded", "--reason", "charged by \"hand\" \x1b[2J€")
		s.run(t, done, "requeue", "cancelled")
		s.runAs(t, "bob", "cancel", "--all", "--yes")
		s.runAs(t, "cat", "erase", "erased", "paid", "--yes", "--reason=request 7")
		s.process(t, "discarded") // a duplicate

		show := func(id string) string {
			out, _ := s.run(t, done, "show", id)

			return strings.Join(strings.Fields(out), " ")
		}

		require.Contains(t, show("discarded"), "state discarded, not handled", "by ann", `reason charged by "hand" \x1b[2J€`, "attempts 1", "last error no such customer")
		require.Contains(t, show("cancelled"), "state cancelled, not handled", "by bob", "last error no such customer")
		require.Contains(t, show("erased"), "state erased, not handled", "by cat", "reason request 7")
		require.Contains(t, show("paid"), "state processed", "erased 2", "by cat")
		require.Lacks(t, show("discarded")+show("cancelled")+show("erased"), "processed", "steps")
		require.Lacks(t, show("erased")+show("paid"), "no such customer")

		out, _ := s.run(t, done, "show", "discarded", "--json")
		require.Contains(t, out, `"state":"processed"`, `"resolution":{"kind":"discarded"`, `"by":"ann"`)

		s.runAs(t, "dan", "erase", "discarded", "erased", "--yes")
		require.Contains(t, show("discarded"), "state discarded, not handled", "by ann", "by dan")
		require.Lacks(t, show("discarded"), "no such customer")
		require.Lacks(t, show("erased"), "by dan")

		listed := make(map[string]inbox.ResolutionKind)

		for _, e := range testdb.Entries(t, s.ib, inbox.Filter{State: inbox.StateProcessed, Brief: true}) {
			if e.Resolution != nil {
				listed[e.Event.ID] = e.Resolution.Kind
			}
		}

		require.Equal(t, "resolutions in a listing", listed, map[string]inbox.ResolutionKind{"discarded": "discarded", "cancelled": "cancelled", "erased": "erased"})

		s.run(t, done, "forget", "cancelled", "--consumer=billing", "--source=orders", "--yes")
		s.process(t, "cancelled")
		require.Contains(t, show("cancelled"), "state processed")

		// The steps of a dropped partition remain for a while.
		db.Exec(t, "DELETE FROM "+db.Table("inbox")+" WHERE event_id = 'discarded'")
		s.process(t, "discarded")
		require.Contains(t, show("discarded"), "state processed")

		require.Eventually(t, "the resolutions are purged with their events", func() bool {
			_, err := s.ib.Purge(t.Context(), 0)
			require.OK(t, err)

			return db.Count(t, "inbox_steps") == 0
		})
	})
}

func TestResolvingManyEvents(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "records each of them", func(t *testing.T, db *testdb.DB) {
		const count = 60 // more than one statement takes

		var letters []*message.Message
		for i := range count {
			letters = append(letters, message.NewMessage(fmt.Sprint("e", i), nil))
		}

		s := newStation(t, db)
		testdb.Bury(t, s.ib, "billing", "orders", errors.New(strings.Repeat("<ü>", 500)), letters...)
		s.run(t, usage, "discard", "--all", "--yes", "--reason", strings.Repeat("x", inbox.MaxReason+1))

		_, err := s.ib.Resolve(t.Context(), inbox.Resolution{Kind: inbox.ResolutionExpired})
		require.ErrorNames(t, err, "Resolution.Kind", "expired")

		s.runAs(t, "ann", "discard", "--all", "--yes")

		entries := testdb.Entries(t, s.ib, inbox.Filter{Brief: true})
		require.Equal(t, "events", len(entries), count)

		for _, e := range entries {
			require.Equal(t, "last error", e.LastError, strings.Repeat("<ü>", 500))
			require.Equal(t, "name", e.Resolution.By, "ann")
		}
	})
}

func TestAHugeErrorIsLoggedShortAndPrintable(t *testing.T) {
	t.Parallel()

	logger := watermill.NewCaptureLogger()
	cause := errors.New("\x1b[2J" + strings.Repeat("response ", 1<<20) + "NXDOMAIN")
	s := newStation(t, testdb.Open(t, testdb.SQLite), inbox.WithLogger(logger))
	testdb.Bury(t, s.ib, "billing", "orders", cause, message.NewMessage("e1", nil))

	logged := logger.Captured()[watermill.ErrorLogLevel]
	require.Equal(t, "errors", len(logged), 1)

	text := fmt.Sprintf("%+v", logged[0].Err)
	require.Equal(t, "the text is short", len(text) <= 2000, true)
	require.Equal(t, "the cause can be recognised", errors.Is(logged[0].Err, cause), true)
	require.Contains(t, text, `\x1b[2J`, "NXDOMAIN")
}

func TestAnEditedEvent(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "names the authors of its edits, also after it was processed", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		testdb.Bury(t, s.ib, "billing", "orders", errors.New("too much"), message.NewMessage("e1", []byte("4900 cents")))

		letter := s.entry(t, "e1")
		tooLong := inbox.Attribution{Reason: strings.Repeat("x", inbox.MaxReason+1)}
		require.ErrorNames(t, s.ib.RequeueEditedAs(t.Context(), tooLong, letter.Key, letter.Revision, nil), "Attribution.Reason")

		s.runAs(t, "ann", "edit", "e1", "--replace=4900", "--with=49", "--reason=<typo> \x1b[2J")

		page := s.page(t, "event?id="+letter.Key.String())
		require.Equal(t, "edits in the timeline", strings.Count(page, "Edited and requeued"), 1)
		require.Contains(t, page, "by ann")

		s.work(t)
		require.Eventually(t, "the event is processed", func() bool { return s.entry(t, "e1").Message == nil })

		out, _ := s.run(t, done, "show", "e1")
		require.Contains(t, strings.Join(strings.Fields(out), " "), "state processed, with an edited payload", "edited 2", "by ann", `reason <typo> \x1b[2J`)
		require.Lacks(t, out, "4900", "steps")

		out, _ = s.run(t, done, "show", "e1", "--json")
		require.Contains(t, out, `"edits":[{"at":"2`, `"by":"ann"`)
		require.Lacks(t, out, "resolution")
		require.Contains(t, s.page(t, "event?id="+letter.Key.String()), "Edited and requeued", "by ann", "&lt;typo&gt;")

		s.run(t, negative, "search", "ann") // a search feeds inbox erase, so it must not match operators' names

		s.run(t, done, "erase", "e1", "--yes")
		require.Equal(t, "edits after an erasure", len(s.entry(t, "e1").Edits), 0)
	})
}

func TestListingEventsThatWereGivenUp(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "leaves out dead letters and handled events", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.run(t, negative, "given-up")

		s.bury(t, "edited")
		s.run(t, done, "edit", "edited", "--replace=secret", "--with=public")
		s.work(t)

		s.bury(t, "first", "second", "still-dead")

		s.process(t, "paid")
		s.run(t, done, "erase", "paid", "--yes")
		s.runAs(t, "ann", "discard", "first", "--reason=<b>by hand\x1b[2J")
		s.runAs(t, "bob", "erase", "second", "--yes")

		out, _ := s.run(t, done, "given-up")
		require.Contains(t, out, "discarded", `event first of billing, by ann, reason: <b>by hand\x1b[2J`, "event second of billing, by bob")
		require.Lacks(t, out, "edited", "still-dead", "paid")

		out, more := s.run(t, done, "given-up", "--limit=1", "--json")
		require.Contains(t, out+more, `"event_id":"second"`, `"resolution":{"kind":"erased"`, "there are more")
		require.Lacks(t, out, "first")
		s.run(t, negative, "given-up", "--consumer=mailer")

		page := s.page(t, "search?state=given-up")
		require.Contains(t, page, "2 matches", "by ann: &lt;b&gt;by hand", "by bob")

		require.Equal(t, "pages of one match", len(s.searchOneByOne(t, inbox.MessageQuery{State: inbox.StateGivenUp})), 2)
		require.Equal(t, "entries", len(testdb.Entries(t, s.ib, inbox.Filter{State: inbox.StateGivenUp})), 2)
	})
}

func TestAPause(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "names its author until it ends", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.bury(t, "e1")
		s.runAs(t, "ann", "pause", "billing", "--reason=<b>bank is down\x1b[2J")

		out, _ := s.run(t, done, "status")
		require.Contains(t, out, "billing is paused", `by ann, reason: <b>bank is down\x1b[2J`)
		require.Contains(t, s.page(t, ""), "by ann: &lt;b&gt;bank is down")

		longest := inbox.Attribution{By: strings.Repeat("<", 300), Reason: strings.Repeat("<", inbox.MaxReason)}
		require.OK(t, s.ib.PauseAs(t.Context(), longest, "billing"))
		s.runAs(t, "bob", "pause", "billing")

		out, _ = s.run(t, done, "status", "--json")
		require.Contains(t, out, `"paused":["billing"]`, `"pauses":{"billing":{"at":"2`, `"by":"bob"}`)

		db.Exec(t, "UPDATE "+db.Table("inbox_upkeep")+" SET last_error = NULL WHERE duty = 'pause billing'") // a pause without a record of who paused
		out, _ = s.run(t, done, "status", "--json")
		require.Contains(t, out, `"paused":["billing"]`, `"pauses":{}`)

		s.runAs(t, "cat", "pause", "billing")
		s.run(t, done, "resume", "billing")
		out, _ = s.run(t, done, "status", "--json")
		require.Contains(t, out, `"paused":[]`, `"pauses":{}`)
	})
}
