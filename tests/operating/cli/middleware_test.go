package cli_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// startMiddlewareAlone returns a service that writes heartbeats and has no subscriber of the inbox.
func startMiddlewareAlone(t *testing.T, db *testdb.DB, opts ...inbox.Option) (s *station, stop func()) {
	t.Helper()
	db.SetTiming(t, func(d *timing.Durations) {
		d.Heartbeat, d.Silence, d.Resign = 50*time.Millisecond, time.Minute, time.Minute
	})

	s = newStation(t, db, append(opts, inbox.WithLogger(watermill.NopLogger{}))...)

	return s, fixture.StartUpkeep(t, s.ib)
}

func decline(*message.Message) ([]*message.Message, error) { return nil, errors.New("card <declined>") }

// failUntilStalled redelivers a failing event between successes, until the heartbeat has it failing for 10 ms.
func (s *station) failUntilStalled(t *testing.T, id string, h message.HandlerFunc) {
	t.Helper()

	require.Eventually(t, "the event is reported", func() bool {
		_, err := middleware.Recoverer(s.ib.Middleware(h))(message.NewMessage(id, nil))
		require.Equal(t, "it fails", err != nil, true)
		s.process(t, watermill.NewUUID())

		processes, err := s.ib.Processes(t.Context())
		require.OK(t, err)

		return len(processes) == 1 && slices.ContainsFunc(processes[0].Failing, func(e inbox.FailingEvent) bool {
			return e.EventID == id && e.Failures > 1 && e.FailingFor > 10*time.Millisecond
		})
	})
	s.process(t, watermill.NewUUID()) // so the consumer does not fail every attempt
}

func TestAnEventThatKeepsFailing(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "is a stall until another process handles it", func(t *testing.T, db *testdb.DB) {
		s, _ := startMiddlewareAlone(t, db)
		s.failUntilStalled(t, "e1", decline)

		s.awaitStatus(t, "10ms", negative, `"billing" is failing`, `keeps failing on event "e1"`, "card <declined>")
		s.awaitStatus(t, "1h", done, `failing: event "e1" of "billing"`, "card <declined>")
		require.Contains(t, s.page(t, "processes"), ">e1</a>", "card &lt;declined&gt;")

		out, _ := s.run(t, done, "status", "--json")
		require.Contains(t, out, `"failing":[{"consumer":"billing","source":"orders","event_id":"e1","failures":`, `"expected":true`)

		other := newStation(t, db)
		other.process(t, "e1")
		require.Lacks(t, s.awaitStatus(t, "10ms", done), "declined")
	})

	t.Run("is a stall if its handler panics, until it is skipped", func(t *testing.T) {
		t.Parallel()

		s, _ := startMiddlewareAlone(t, testdb.Open(t, testdb.SQLite))
		s.failUntilStalled(t, "e1", func(*message.Message) ([]*message.Message, error) { panic("no card") })
		s.awaitStatus(t, "10ms", negative, `keeps failing on event "e1"`)

		s.handle(t, "e1", func(*message.Message) ([]*message.Message, error) { return nil, inbox.ErrSkip })
		s.awaitStatus(t, "10ms", done)
	})

	t.Run("is a stall if it has no id", func(t *testing.T) {
		t.Parallel()

		s, _ := startMiddlewareAlone(t, testdb.Open(t, testdb.SQLite))
		s.failUntilStalled(t, "", decline)
		s.awaitStatus(t, "10ms", negative, `keeps failing on event ""`, "no event id")
	})
}

func TestTheConsoleFindsAnEventThatFailsUnderTheMiddleware(t *testing.T) {
	t.Parallel()

	s, _ := startMiddlewareAlone(t, testdb.Open(t, testdb.SQLite))
	s.failUntilStalled(t, "e1", decline)

	for _, query := range []string{"error=DECLINED", "consumer=billing", "state=unprocessed"} {
		page := s.page(t, "search?"+query)
		require.Contains(t, page, ">e1</a>", "card &lt;declined&gt;")
		require.Lacks(t, page, "No event matches")
	}

	for _, query := range []string{"error=timeout", "consumer=mailer", "state=dead"} {
		require.Contains(t, s.page(t, "search?"+query), "No event matches")
	}

	pages := s.pages(t, console.WithAuthorizeErase(anybody))
	search := func(text string) string {
		return send(pages, http.MethodGet, "/search?payload="+text, "").Body.String()
	}

	require.Contains(t, search("timeout"), "No event matches")
	require.Contains(t, search("declined"), ">e1</a>", `name="keys" value="`+keyOf("e1"))

	response := send(pages, http.MethodPost, "/erase", keysField(search("declined")))
	require.Contains(t, response.Header().Get("Location"), "erased=1")
	require.Contains(t, search("declined"), "No event matches")
}

func TestShowingAnEventThatIsNotOnRecord(t *testing.T) {
	t.Parallel()

	t.Run("names the failure of a poisoned event, which is no stall", func(t *testing.T) {
		t.Parallel()

		s, _ := startMiddlewareAlone(t, testdb.Open(t, testdb.SQLite))

		poison, err := middleware.PoisonQueue(gochannel.NewGoChannel(gochannel.Config{}, nil), "poison")
		require.OK(t, err)

		_, err = poison(s.ib.Middleware(decline))(message.NewMessage("e1", nil))
		require.OK(t, err)
		s.awaitStatus(t, "1ms", done, `failing: event "e1"`)

		_, complaint := s.run(t, negative, "show", "e1")
		requireLine(t, complaint, `"billing" has failed on it`, "failures: 1,", "poison queue", "card <declined>")
		require.Contains(t, s.page(t, "event?id=e1"), "has failed on it", "card &lt;declined&gt;", "The event has arrived")
		require.Contains(t, s.page(t, "event?id=e1"), ">e1</h1>")
		require.Lacks(t, s.page(t, "event?id=e1"), "Not on record")

		_, complaint = s.run(t, negative, "show", "e1", "--consumer", "mailer")
		requireLine(t, complaint, "has not arrived, is being handled", "poison queue")
		require.Contains(t, s.page(t, "event?id=e2"), "has not arrived, is being handled")

		mailer := newStation(t, s.DB, fixture.Consumer("mailer"))
		mailer.process(t, "e1")

		out, complaint := s.run(t, done, "show", "e1")
		require.Contains(t, out, "mailer", "processed")
		requireLine(t, complaint, `note: "billing" has failed on it`)
	})

	// On SQLite, a running handler blocks the heartbeat.
	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "names the process that is handling it", func(t *testing.T, db *testdb.DB) {
		s, _ := startMiddlewareAlone(t, db)

		hanging, release := context.WithCancel(t.Context())
		defer release()

		handled := running.Go(func() error {
			return fixture.Handle(s.ib, message.NewMessage("e1", nil), func(context.Context) error {
				<-hanging.Done()

				return nil
			})
		})

		s.awaitStatus(t, "1ms", negative, `has been handling event "e1"`)

		_, complaint := s.run(t, negative, "show", "e1")
		requireLine(t, complaint, `"billing" has been handling it for`)
		require.Contains(t, s.page(t, "event?id=e1"), "has been handling it for")

		release()
		require.OK(t, require.Await(t, "the commit", handled))

		_, complaint = s.run(t, done, "show", "e1")
		require.Equal(t, "notes", complaint, "")
	})
}

func TestPausingTheMiddlewareAlone(t *testing.T) {
	t.Parallel()

	s, stop := startMiddlewareAlone(t, testdb.Open(t, testdb.SQLite))

	pages := s.pages(t, console.WithAuthorize(anybody))
	request := func(method, path string, wantStatus int) string {
		response := send(pages, method, path, "consumer=billing")
		require.Equal(t, "status of "+path, response.Code, wantStatus)

		return response.Body.String()
	}

	s.run(t, done, "pause", "billing") // no process has reported the consumer yet
	s.process(t, "e1")
	require.Lacks(t, s.awaitStatus(t, "1h", done, "billing keeps running", "AddHandler"), "is paused")
	require.Contains(t, request(http.MethodGet, "/", http.StatusOK), ">pause ignored<", "Resume billing")

	out, _ := s.run(t, done, "status", "--json")
	require.Contains(t, out, `"pause_ignored":["billing"]`)
	s.run(t, done, "resume", "billing")

	require.ErrorIs(t, s.ib.Pause(t.Context(), "billing"), inbox.ErrNotPausable)

	_, complaint := s.run(t, negative, "pause", "billing")
	requireLine(t, complaint, "cannot be paused", "AddHandler")
	require.Contains(t, request(http.MethodPost, "/pause", http.StatusConflict), "AddHandler")
	require.Lacks(t, request(http.MethodGet, "/", http.StatusOK), "Pause billing", "Resume billing")

	// During a rollout of AddHandler, the pause stops the new processes.
	upgraded := newStation(t, s.DB)
	fixture.StartUpkeep(t, upgraded.ib)

	_, unsubscribe := fixture.Subscribe(t, upgraded.ib, gochannel.NewGoChannel(gochannel.Config{}, nil))
	require.Eventually(t, "the console offers the pause", func() bool {
		return strings.Contains(request(http.MethodGet, "/", http.StatusOK), "Pause billing")
	})
	s.awaitStatus(t, "1h", done, "billing healthy - 2 ")

	_, complaint = s.run(t, done, "pause", "billing")
	requireLine(t, complaint, "warning", "ignore the pause")
	unsubscribe()

	stop()
	s.awaitStatus(t, "1h", done, "billing unready ")
	require.OK(t, s.ib.Pause(t.Context(), "billing"))
	s.awaitStatus(t, "1h", done, "billing is paused")
}
