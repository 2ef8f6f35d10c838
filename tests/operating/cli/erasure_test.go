package cli_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// poison fails an event under the middleware after a call of Once. SQLite does not allow that call.
func (s *station) poison(t testing.TB, id, step, result string) {
	t.Helper()

	err := fixture.Handle(s.ib, message.NewMessage(id, nil), func(ctx context.Context) error {
		_, err := inbox.Once(ctx, step, func(context.Context) ([]byte, error) { return []byte(result), nil })
		require.OK(t, err)

		return errors.New("declined")
	})
	require.ErrorNames(t, err, "declined")
}

func TestAnErasureRequest(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "leaves the name in no table", func(t *testing.T, db *testdb.DB) {
		const name = "Lee & Sons"

		encoded, err := json.Marshal(name)
		require.OK(t, err)

		s := newStation(t, db, inbox.WithLogger(watermill.NopLogger{}))
		bury := func(cause string, messages ...*message.Message) {
			testdb.Bury(t, s.ib, "billing", "orders", errors.New(cause), messages...)
		}
		addressed := func(id string) *message.Message {
			msg := message.NewMessage(id, []byte("order"))
			msg.Metadata.Set("to", name)

			return msg
		}

		bury("declined", addressed("edited"))
		s.run(t, done, "edit", "edited", "--replace", "order", "--with", "offer")
		s.work(t)

		bury("declined", message.NewMessage("escaped", encoded), addressed("addressed"), message.NewMessage("other", []byte(`Lee \u0026 Co, \u674e`)))
		bury("no mailbox for "+name, message.NewMessage("failed", nil), message.NewMessage("discarded", nil), message.NewMessage("retried", nil))
		s.run(t, done, "discard", "discarded")
		s.run(t, done, "requeue", "retried")
		s.failOnce(t, nil)
		s.call(t, "called", string(encoded))
		s.handle(t, "replied", func(*message.Message) ([]*message.Message, error) {
			return []*message.Message{addressed("receipt")}, nil
		})

		if db.Engine.Dialect != inbox.SQLite {
			s.poison(t, "poisoned", "charge", string(encoded))
			s.poison(t, "named", "mail to "+name, "")
		}

		out, _ := s.run(t, done, "search", name)
		require.Contains(t, strings.Join(strings.Fields(out), " "),
			"message event escaped", "metadata event addressed", "last error event failed", "history event retried")
		require.Contains(t, s.Dump(t), name)

		dead := inbox.MessageQuery{State: inbox.StateDead, Payload: name}
		require.Equal(t, "exact matches", len(s.searchOneByOne(t, dead)), 0)

		dead.Thorough = true
		require.Contains(t, strings.Join(s.searchOneByOne(t, dead), ", "), "escaped: message", "addressed: metadata", "failed: last error")
		require.Contains(t, s.page(t, "search?state=dead&payload="+url.QueryEscape(name)), "3 matches")

		_, complaint := s.run(t, negative, "discard", "--payload", name)
		requireLine(t, complaint, "no dead letter matches")

		(&scene{station: s}).shell(t, "inbox search '"+name+"' --json | inbox erase - --yes")
		require.Lacks(t, s.Dump(t), "Sons")
		s.run(t, negative, "search", name)
		require.Equal(t, "the other event", s.searchOneByOne(t, inbox.MessageQuery{Payload: "李"}), []string{"other: message"})
	})

	testdb.ForEach(t, allDialects, "covers the error of a publisher", func(t *testing.T, db *testdb.DB) {
		s := newSender(t, db)
		s.fail(t, "e1")
		require.Equal(t, "matches", s.searchOneByOne(t, inbox.MessageQuery{Payload: brokerIsDown}), []string{"e1: last error"})
		s.run(t, done, "erase", "e1", "--yes")
		require.Lacks(t, s.Dump(t), brokerIsDown)
	})
}

func TestErasingAnErrorFromTheHeartbeat(t *testing.T) {
	t.Parallel()

	// The error is so long that a heartbeat needs several rows.
	fail := func(t *testing.T, s *station, id string) {
		t.Helper()

		cause := errors.New(strings.Repeat("no mailbox for "+id+"@example.com; ", 30))
		require.ErrorIs(t, fixture.Handle(s.ib, message.NewMessage(id, nil), func(context.Context) error { return cause }), cause)
	}

	testdb.ForEach(t, allDialects, "lasts in a running process", func(t *testing.T, db *testdb.DB) {
		s, stop := startMiddlewareAlone(t, db)
		for _, id := range []string{"unlisted", "e1", "e2", "e3", "e4", "ann"} {
			fail(t, s, id)
		}

		require.Eventually(t, "the error is reported", func() bool { return strings.Contains(s.Dump(t), "ann@") })

		_, err := newStation(t, db).ib.Erase(t.Context(), keyIn("billing", "unlisted"))
		require.OK(t, err)

		args := []string{"erase", "ann", "--consumer=billing", "--source=orders", "--yes"}
		out, _ := s.run(t, done, args...)
		requireLine(t, out, "1 erased")
		require.Lacks(t, s.Dump(t), "ann@")

		stop() // writes another heartbeat
		require.Lacks(t, s.Dump(t), "ann@")
		require.Lacks(t, s.Dump(t), "unlisted@")
		require.Contains(t, s.Dump(t), "e1@", "e4@")

		_, complaint := s.run(t, negative, args...)
		require.Lacks(t, complaint, "--")
	})

	testdb.ForEach(t, allDialects, "is advised if the id names another consumer's record", func(t *testing.T, db *testdb.DB) {
		s, stop := startMiddlewareAlone(t, db)
		fail(t, s, "ann")
		require.Eventually(t, "the error is reported", func() bool { return strings.Contains(s.Dump(t), "ann@") })
		stop()

		mailer := newStation(t, db, fixture.Consumer("mailer"))
		mailer.process(t, "ann")

		_, complaint := s.run(t, done, "erase", "ann", "--yes")
		require.Contains(t, complaint, "under the key "+keyOf("ann")+": erase that key too")

		_, complaint = s.run(t, done, "erase", "ann", keyOf("ann"), "--yes")
		require.Lacks(t, complaint, "that key too")
		require.Lacks(t, s.Dump(t), "ann@")
	})

	// startFailing returns a process whose heartbeat has a full list.
	startFailing := func(t *testing.T, db *testdb.DB) (s *station, stop func()) {
		t.Helper()

		s, stop = startMiddlewareAlone(t, db)
		for _, id := range []string{"e1", "e2", "e3", "e4", "e5"} {
			fail(t, s, id)
		}

		require.Eventually(t, "the errors are reported", func() bool { return strings.Contains(s.Dump(t), "e5@") })

		return s, stop
	}

	testdb.ForEach(t, allDialects, "spares other events however many keys it has", func(t *testing.T, db *testdb.DB) {
		s, stop := startFailing(t, db)

		var keys []inbox.Key
		for i := range 501 {
			keys = append(keys, keyIn("billing", fmt.Sprint("other", i)))
		}

		_, err := s.ib.Erase(t.Context(), append(keys, keyIn("billing", "e1"))...)
		require.OK(t, err)
		stop()

		processes, err := s.ib.Processes(t.Context())
		require.OK(t, err)
		require.Equal(t, "failing events", len(processes[0].Failing), 4)
		require.Lacks(t, s.Dump(t), "e1@")
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX, testdb.MySQL}, "needs a frozen process only for its own errors", func(t *testing.T, db *testdb.DB) {
		s, _ := startFailing(t, db)
		s.process(t, "processed")

		table := db.Table("inbox_upkeep")
		row := db.Lines(t, "SELECT duty FROM "+table+" WHERE duty LIKE 'heartbeat of process%0000'")[0]

		frozen, err := db.BeginTx(t.Context(), nil)
		require.OK(t, err)
		require.OK(t, frozen.QueryRow("SELECT duty FROM "+table+" WHERE duty = '"+row+"' FOR UPDATE").Scan(&row))

		for id, fails := range map[string]bool{"processed": false, "unknown": false, "e1": true} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			_, err := s.ib.Erase(ctx, keyIn("billing", id))

			cancel()
			require.Equal(t, fmt.Sprintf("erasing %s fails (%v)", id, err), err != nil, fails)
		}

		require.OK(t, frozen.Rollback())
	})

	testdb.ForEach(t, allDialects, "leaves no error of an event that is no longer listed", func(t *testing.T, db *testdb.DB) {
		s, stop := startFailing(t, db)
		s.process(t, "e1", "e2", "e3", "e4", "e5")

		stop()
		require.Lacks(t, s.Dump(t), "example.com")
	})

	testdb.ForEach(t, allDialects, "follows the search's advice for an ended process", func(t *testing.T, db *testdb.DB) {
		s, stop := startMiddlewareAlone(t, db)
		ids := []string{"e1", "unprintable\x01e2", "e3"}

		for _, id := range ids {
			fail(t, s, id)
		}

		require.Eventually(t, "the error is reported", func() bool { return strings.Contains(s.Dump(t), "e3@") })
		stop()

		for _, text := range []string{"e1@", "e2@", "e3@"} {
			_, note := s.run(t, negative, "search", text)
			require.Contains(t, note, "run: inbox erase")

			_, command, _ := strings.Cut(note, "run: inbox ")
			command, _, _ = strings.Cut(command, "\n")
			s.run(t, done, strings.Fields(command)...)
		}

		require.Lacks(t, s.Dump(t), "example.com")
	})
}

func TestErasingAPoisonedEvent(t *testing.T) {
	t.Parallel()

	withOnce := []testdb.Engine{testdb.PGX, testdb.MySQL}

	testdb.ForEach(t, withOnce, "works by its id or key", func(t *testing.T, db *testdb.DB) {
		s, _ := startMiddlewareAlone(t, db)
		s.poison(t, "e1", "charge", "receipt")
		s.poison(t, "e2", "charge", "receipt")
		s.awaitStatus(t, "1h", done, `failing: event "e2"`)

		_, complaint := s.run(t, negative, "search", "declined")
		require.Contains(t, complaint, `a heartbeat has the text in the error of event "e2"`)

		s.run(t, negative, "erase", "e1")
		s.run(t, negative, "erase", "e1", "unknown", "--yes")
		s.run(t, negative, "erase", keyOf("e1"), "--consumer=mailer", "--yes")
		require.Equal(t, "results", db.Count(t, "inbox_steps"), 2)

		out, complaint := s.run(t, done, "erase", "e1", keyOf("e1"), "--yes")
		requireLine(t, out, "1 erased")
		requireLine(t, complaint, "delete its message from the poison queue")

		mailer := newStation(t, db, fixture.Consumer("mailer"))
		mailer.process(t, "e2")

		for _, args := range [][]string{{"show", "e2", "--scan"}, {"erase", "e2", "--yes"}} {
			_, complaint = s.run(t, done, args...)
			require.Contains(t, complaint, "results of Once under the key "+keyOf("e2"))
		}

		s.run(t, done, "erase", "e2", "--consumer=billing", "--source=orders", "--yes")
		require.Lacks(t, s.Dump(t), "receipt")
	})

	testdb.ForEach(t, withOnce, "works in the console", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.poison(t, "e1", "charge", "receipt")

		pages := s.pages(t, console.WithAuthorizeErase(anybody))

		for _, path := range []string{"/search?payload=receipt", "/event?id=" + keyOf("e1"), "/event?id=e1&consumer=billing&source=orders"} {
			require.Contains(t, send(pages, http.MethodGet, path, "").Body.String(), `value="`+keyOf("e1"), "repeats its steps")
		}

		form := keysField(send(pages, http.MethodGet, "/search?payload=receipt", "").Body.String())
		require.Contains(t, send(pages, http.MethodPost, "/erase", form).Header().Get("Location"), "erased=1")
		require.Lacks(t, s.Dump(t), "receipt")
	})

	testdb.ForEach(t, withOnce, "starts from the same results in both tools", func(t *testing.T, db *testdb.DB) {
		s, _ := startMiddlewareAlone(t, db)
		s.poison(t, "e1", "charge", "receipt")
		s.awaitStatus(t, "1h", done, `failing: event "e1"`)

		_, complaint := s.run(t, negative, "show", "e1", "--scan")
		require.Contains(t, complaint, `"billing" has no record of "e1", but keeps results of Once under the key `+keyOf("e1"))
		require.Contains(t, s.page(t, "event?id=e1"), "of <bdi>billing</bdi> from <bdi>orders</bdi> has step results", keyOf("e1"))
		require.Lacks(t, s.page(t, "event?id=e1&consumer=mailer"), "step results")
	})

	testdb.ForEach(t, withOnce, "finds the source in another consumer's record", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db) // without heartbeats
		s.poison(t, "e1", "charge", "receipt")
		newStation(t, db, fixture.Consumer("mailer")).process(t, "e1")

		_, complaint := s.run(t, done, "show", "e1", "--scan")
		require.Lacks(t, complaint, "results of Once") // nothing names the consumer
		require.Contains(t, s.page(t, "event?id=e1&consumer=billing"), "has step results", keyOf("e1"))
	})

	testdb.ForEach(t, withOnce, "refuses an id that another failing event has", func(t *testing.T, db *testdb.DB) {
		s, _ := startMiddlewareAlone(t, db, inbox.WithSource(func(msg *message.Message) string { return msg.Metadata.Get("from") }))
		s.poison(t, "e1", "charge", "receipt")

		refund := message.NewMessage("e1", nil)
		refund.Metadata.Set("from", "refunds")
		require.ErrorNames(t, fixture.Handle(s.ib, refund, func(context.Context) error { return errors.New("no account") }), "no account")
		require.Eventually(t, "the error is reported", func() bool { return strings.Contains(s.Dump(t), "no account") })

		_, complaint := s.run(t, usage, "erase", "e1", "--consumer=billing", "--yes")
		require.Contains(t, complaint, "is ambiguous", `source "refunds"`)
		require.Contains(t, s.Dump(t), "receipt", "no account")
	})
}

// A heartbeat has only the printable names of a failing event, which may give another key than that of its results.
func TestErasingAPoisonedEventWhoseNamesDoNotGiveItsKey(t *testing.T) {
	t.Parallel()

	var (
		long    = strings.Repeat("x", 300)
		created = time.Now()
	)

	events := map[string]struct {
		ids     []string
		options []inbox.Option
	}{
		"long ids":          {ids: []string{long + "1", long + "2"}},
		"an unprintable id": {ids: []string{"e\x011"}},
		"a long consumer":   {ids: []string{"e1"}, options: []inbox.Option{fixture.Consumer(long)}},
		"a long source":     {ids: []string{"e1"}, options: []inbox.Option{fixture.Source(long)}},
		"an event time": {
			ids:     []string{"e1"},
			options: []inbox.Option{inbox.WithEventTime(func(*message.Message) (time.Time, bool) { return created, true })},
		},
	}

	routes := map[string]func(t *testing.T, s *station, ids []string){
		"the id": func(t *testing.T, s *station, ids []string) {
			s.run(t, done, append([]string{"erase", "--yes"}, ids...)...)
		},
		"the search's advice": func(t *testing.T, s *station, _ []string) {
			_, notes := s.run(t, negative, "search", "declined")
			for line := range strings.Lines(notes) {
				if _, command, ok := strings.Cut(line, "run: inbox "); ok {
					s.run(t, done, strings.Fields(command)...)
				}
			}
		},
		"the id's page": func(t *testing.T, s *station, ids []string) {
			pages := s.pages(t, console.WithAuthorizeErase(anybody))
			for _, id := range ids {
				form := keysField(send(pages, http.MethodGet, "/event?id="+url.QueryEscape(id), "").Body.String())
				require.Contains(t, send(pages, http.MethodPost, "/erase", form).Header().Get("Location"), "erased=1")
			}
		},
		"the console's search": func(t *testing.T, s *station, ids []string) {
			pages := s.pages(t, console.WithAuthorizeErase(anybody))
			form := keysField(send(pages, http.MethodGet, "/search?error=declined", "").Body.String())
			require.Contains(t, send(pages, http.MethodPost, "/erase", form).Header().Get("Location"), fmt.Sprint("erased=", len(ids)))
		},
	}

	for name, c := range events {
		for route, erase := range routes {
			testdb.ForEach(t, []testdb.Engine{testdb.PGX, testdb.MySQL}, name+" by "+route, func(t *testing.T, db *testdb.DB) {
				s, stop := startMiddlewareAlone(t, db, c.options...)
				for _, id := range c.ids {
					s.poison(t, id, "charge", "receipt")
				}

				require.Eventually(t, "the errors are reported", func() bool { return strings.Count(s.Dump(t), "declined") == len(c.ids) })
				stop()

				erase(t, s, c.ids)
				require.Equal(t, "results", db.Count(t, "inbox_steps"), 0)
				require.Lacks(t, s.Dump(t), "declined")
			})
		}
	}
}
