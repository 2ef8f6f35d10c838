package pages_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func keyOf(id string) inbox.Key {
	return inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: id})
}

// shop is a site whose consumer billing has handled e1. Its handler does not return from the payload "slow".
type shop struct {
	site

	orders  running.Broker
	started chan struct{}
}

func newShop(t *testing.T, db *testdb.DB) shop {
	t.Helper()
	db.SetTiming(t, func(d *timing.Durations) { d.Erase = time.Millisecond })

	s := shop{site: newSite(t, db), started: make(chan struct{}, 1)}
	s.orders = fixture.Serve(t, s.ib, func(msg *message.Message) error {
		if string(msg.Payload) == "slow" {
			s.started <- struct{}{}
			<-t.Context().Done()
		}

		return nil
	}, inbox.WithoutOrder())

	s.deliver(t, "placed")
	require.Eventually(t, "e1 is handled", func() bool { return strings.Contains(get(s, "event?id=e1"), "<b>Processed</b>") })

	return s
}

func (s shop) deliver(t *testing.T, payload string) {
	t.Helper()
	s.orders.Deliver(t, message.NewMessage("e1", []byte(payload)))
}

// collide leaves a collision letter of e1, and returns its key.
func (s shop) collide(t *testing.T, payload string) inbox.Key {
	t.Helper()

	before := len(s.deadIDs(t))
	s.deliver(t, payload)
	testdb.AwaitDead(t, s.ib, before+1)

	matches, _, err := s.ib.SearchMessages(t.Context(), inbox.MessageQuery{State: inbox.StateDead, Payload: payload})
	require.OK(t, err)

	return matches[0].Key
}

// holders finds the consumers that the page after an erasure lists with data.
const holders = `</a> of ([^:]+): <b>holds data`

func TestAnErasure(t *testing.T) {
	t.Parallel()

	event := "event?id=" + keyOf("e1").String()

	testdb.ForEachDialect(t, "is refused if a collision letter has arrived after its page", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db)
		form := formOf(get(s, event), "erase")
		letter := s.collide(t, "paid")

		require.Equal(t, "the links", submitOutdated(t, s, "erase", form), []string{letter.String()})
		require.Equal(t, "letters", len(s.deadIDs(t)), 1)

		submit(t, s, "erase", formOf(get(s, event), "erase"))
		require.Equal(t, "letters after a form that names them", len(s.deadIDs(t)), 0)
	})

	// withBusyLetter has two letters, one of which is in the handler. It returns a form from before that, and that
	// letter's key.
	withBusyLetter := func(t *testing.T, db *testdb.DB) (s shop, earlier map[string][]string, links []string) {
		s = newShop(t, db)
		s.collide(t, "paid")
		slow := s.collide(t, "slow")
		earlier = formOf(get(s, event), "erase")

		_, err := s.ib.RequeueCollisions(t.Context(), slow)
		require.OK(t, err)
		require.Await(t, "the handler", s.started)

		return s, earlier, []string{slow.String()}
	}

	// On SQLite, a handler's transaction blocks every other write.
	servers := []testdb.Engine{testdb.PGX, testdb.MySQL}

	testdb.ForEach(t, servers, "in the console deletes no letter while another is in a handler", func(t *testing.T, db *testdb.DB) {
		s, earlier, links := withBusyLetter(t, db)

		require.Equal(t, "the links of the earlier form", submitOutdated(t, s, "erase", earlier), links)

		left := inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: "e1"}).String()
		require.Equal(t, "the links of a current form", submitOutdated(t, s, "erase", formOf(get(s, event), "erase")), append(links, left))
		require.Equal(t, "dead letters", len(s.deadIDs(t)), 1)
	})

	testdb.ForEach(t, servers, "by Inbox.Erase deletes no letter while another is in a handler", func(t *testing.T, db *testdb.DB) {
		s, _, _ := withBusyLetter(t, db)

		_, err := s.ib.Erase(t.Context(), keyOf("e1"))
		require.ErrorIs(t, err, inbox.ErrInFlight)
		require.Equal(t, "dead letters", len(s.deadIDs(t)), 1)
	})

	for _, path := range []string{event, "search?consumer=billing"} {
		testdb.ForEachDialect(t, "names the other consumers with its id, from "+path, func(t *testing.T, db *testdb.DB) {
			s := newSite(t, db)
			for _, consumer := range []string{"billing", "<b>mailer", "loyalty"} {
				testdb.Bury(t, s.ib, consumer, "orders", errors.New("declined"), message.NewMessage("e1", nil))
			}

			_, err := s.ib.Erase(t.Context(), inbox.KeyOf(inbox.Event{Consumer: "loyalty", Source: "orders", ID: "e1"}))
			require.OK(t, err)

			page := get(s, path)
			require.Equal(t, "the form warns", strings.Contains(page, "id are skipped"), true)

			result := get(s, submit(t, s, "erase", formOf(page, "erase")))
			require.Equal(t, "the result", findAll(result, holders), []string{"<b>mailer"})
		})
	}

	testdb.ForEachDialect(t, "names a consumer that has only the letter of a purged event", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db)
		s.collide(t, "paid")

		require.Eventually(t, "billing's event is purged", func() bool {
			_, err := s.ib.Purge(t.Context(), 0)
			require.OK(t, err)

			return len(testdb.Entries(t, s.ib, inbox.Filter{EventID: "e1"})) == 0
		})

		testdb.Bury(t, s.ib, "mailer", "orders", errors.New("declined"), message.NewMessage("e1", nil))

		result := get(s, submit(t, s, "erase", formOf(get(s, "search?consumer=mailer"), "erase")))
		require.Equal(t, "the result", findAll(result, holders), []string{"billing"})
	})
}

func TestAPausesFormIsRefusedAfterAnotherChange(t *testing.T) {
	t.Parallel()

	const path = "consumer?name=billing"

	s := newSite(t, testdb.Open(t, testdb.Default()))
	s.bury(t, "e1")

	for _, action := range []string{"pause", "resume"} {
		form := formOf(get(s, path), action)
		submit(t, s, action, formOf(get(s, path), action))

		response := post(s, action, form)
		require.Equal(t, "status of "+action, response.Code, http.StatusConflict)
		require.Equal(t, "links to the consumer", strings.Count(response.Body.String(), `href="`+path+`"`), 1)
	}

	for _, page := range []string{"", path} {
		require.Equal(t, "/"+page+" explains a pause", strings.Contains(get(s, page), "running handlers finish"), true)
	}
}

func TestThePagesOfACollision(t *testing.T) {
	t.Parallel()

	s := newShop(t, testdb.Open(t, testdb.Default()))
	letter := "event?id=" + s.collide(t, "paid").String()
	testdb.Bury(t, s.ib, "mailer", "orders", errors.New("declined"), message.NewMessage("e2", nil))

	require.Equal(t, "the overview's count", findAll(get(s, ""), `Dead letters</dt><dd><a href="dead">(\d+)`), []string{"1"})
	require.Equal(t, "the total", findAll(get(s, "dead"), `>(\d+ in total.*), grouped`), []string{"2 in total (1 dead letter, 1 collision letter)"})

	for _, path := range []string{"dead", "consumer?name=billing", "search", letter} {
		page := get(s, path)
		require.Equal(t, path+" has the error", strings.Contains(page, "a duplicate has another payload"), true)
		require.Equal(t, path+" names the command", strings.Contains(page, "inbox requeue"), false)
	}

	banner := func() []string { return findAll(get(s, "event?id="+keyOf("e1").String()), `class="(\w+) letters"`) }
	require.Equal(t, "the banner", banner(), []string{"alarm"})

	submit(t, s, "discard", formOf(get(s, letter), "discard"))
	require.Equal(t, "the banner after the decision", banner(), []string{"note"})
}

func TestASearchOfDeadLettersFindsWhatASearchOfAllEventsFinds(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "in escaped payloads and in metadata", func(t *testing.T, db *testdb.DB) {
		s := newSite(t, db)

		addressed := message.NewMessage("addressed", nil)
		addressed.Metadata.Set("customer", "Smith & Sons")

		for _, msg := range []*message.Message{message.NewMessage("escaped", []byte(`"Smith \u0026 Sons"`)), addressed} {
			testdb.Bury(t, s.ib, "billing", "orders", errors.New("declined"), msg)
		}

		for _, state := range []string{"", "dead"} {
			page := get(s, "search?payload=Smith+%26+Sons&state="+state)
			require.Equal(t, "matches in the state "+state, findAll(page, `(\d+) matches`), []string{"2"})
		}
	})
}
