package cli_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// These tests apply the runbooks' remedies to a running service. TestTheGuide runs the runbooks' blocks of commands.

func TestAServiceThatCannotReachAWorkingDatabase(t *testing.T) {
	t.Parallel()

	postgres := []testdb.Engine{testdb.PGX}

	for remedy, restarts := range map[string]bool{"its network is repaired": false, "it restarts elsewhere": true} {
		testdb.ForEach(t, postgres, "continues when "+remedy, func(t *testing.T, db *testdb.DB) {
			remote, network := db.ThroughWire(t)
			log := fixture.NewLog()
			cutOff := newStation(t, remote, inbox.WithLogger(log))
			elsewhere := newStation(t, db)
			broker, stop := cutOff.serve(t, cutOff.charge)

			subscription, unsubscribe := context.WithCancel(t.Context())
			defer unsubscribe()

			repair := network.Unplug()
			held := message.NewMessageWithContext(subscription, "e1", nil)

			broker <- held

			require.Eventually(t, "the service notices", func() bool { return len(log.Errors()) > 0 })
			elsewhere.run(t, done, "status")

			if restarts {
				unsubscribe() // as a real subscriber does when it closes
				stop()

				broker, _ = elsewhere.serve(t, elsewhere.charge)
				broker.DeliverIDs(t, "e1")
			} else {
				repair()
				require.Await(t, "the ack", held.Acked())
			}

			db.AwaitOnce(t, "e1")
		})
	}

	testdb.ForEach(t, postgres, "continues when its pool has room", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		db.SetMaxOpenConns(1)

		leaked, err := db.Conn(t.Context())
		require.OK(t, err)

		scrape, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()

		_, err = s.ib.Stats(scrape)
		require.OK(t, leaked.Close())
		require.ErrorIs(t, err, context.DeadlineExceeded)

		_, err = s.ib.Stats(t.Context())
		require.OK(t, err)
	})
}

func TestRestartingAProcess(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX, testdb.MySQL}, "frees the event of a hung handler", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		hung := startAs(t, db, hangs)
		s.awaitStatus(t, "100ms", negative, `it has been handling event "e1" for`)
		hung.Kill(t)

		broker, _ := s.serve(t, s.charge)
		broker.DeliverIDs(t, "e1")
		db.AwaitOnce(t, "e1")
	})

	testdb.ForEach(t, pgxAndSQLite, "renews a subscription that has ended", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, reactSoon)

		s := newStation(t, db)
		exit := fixture.StartUpkeep(t, s.ib)
		s.bury(t, "e1") // subscribes, and ends the subscription
		s.awaitStatus(t, "1ms", negative, "the subscription has ended")
		exit()

		broker, _ := newStation(t, db).serve(t, s.charge)
		broker.DeliverIDs(t, "e2")
		s.awaitStatus(t, "1h", done, "billing healthy")
	})
}

func TestAddingThePluginStartsHeartbeatsAndTheUpkeep(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.SQLite)
	db.SetTiming(t, reactSoon)

	s := withDeadLetters(t, db)
	s.awaitStatus(t, "1h", done, "Upkeep has never run", "No process has reported")

	newStation(t, db).serve(t, s.charge)
	require.Lacks(t, s.awaitStatus(t, "1h", done, "billing healthy", " stale "), "Upkeep has never run")
}

func TestResolvingABlockingDeadLetter(t *testing.T) {
	t.Parallel()

	for command, effects := range map[string][]string{"requeue": {"e1", "e2"}, "discard": {"e2"}} {
		testdb.ForEach(t, pgxAndSQLite, "frees its key with "+command, func(t *testing.T, db *testdb.DB) {
			db.SetTiming(t, reactSoon)

			var fixed atomic.Bool

			s := newStation(t, db)
			broker, _ := s.serve(t, func(msg *message.Message) error {
				if !fixed.Load() {
					return inbox.Reject(msg.Context(), errors.New("no such customer"))
				}

				return s.charge(msg)
			}, inbox.WithStrictOrder(), inbox.WithOrderingKey(func(*message.Message) string { return "order" }))

			broker.DeliverIDs(t, "e1")
			broker.DeliverIDs(t, "e2")
			s.awaitStatus(t, "1h", done, "1 blocked ordering key")

			fixed.Store(true)
			s.run(t, done, command, keyOf("e1"))
			db.AwaitOnce(t, effects...)
		})
	}
}

func TestRetryingAnEventWithUnpublishedMessages(t *testing.T) {
	t.Parallel()

	for state, c := range map[string]struct {
		failure error
		counts  string
	}{
		"waiting": {fixture.ErrBrokerDown, "billing 0 0 1 0"},
		"dead":    {errors.New("message too large"), "billing 0 0 0 1"}, // only a refusal can make a committed event a dead letter
	} {
		testdb.ForEach(t, pgxAndSQLite, "publishes them if it is "+state, func(t *testing.T, db *testdb.DB) {
			db.SetTiming(t, reactSoon)

			s := newStation(t, db)
			invoices := new(running.Recorder)
			invoices.FailWith(c.failure)
			publisher := fixture.NewPublisher(t, s.ib, "events", invoices)

			broker, _ := s.serve(t, func(msg *message.Message) error {
				invoice := message.NewMessageWithContext(msg.Context(), "invoice", nil)

				return errors.Join(s.charge(msg), publisher.Publish("invoices", invoice))
			}, inbox.WithBackoff(time.Hour, time.Hour), inbox.WithMaxAttempts(1))

			stored := message.NewMessage("e1", nil) // the delay makes the inbox store it
			delay.Message(stored, delay.For(time.Hour))
			broker.Deliver(t, stored)
			s.run(t, done, "retry", keyOf("e1"))
			s.awaitStatus(t, "1h", done, c.counts, "wait to be published")

			invoices.FailWith(nil)
			s.run(t, done, "retry", keyOf("e1"))
			db.AwaitEmptyQueue(t)
			require.Equal(t, "sent", invoices.UUIDs(), []string{"invoice"})
			db.RequireOnce(t, "e1")
		})
	}
}

func TestRepublishingACollision(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, pgxAndSQLite, "needs a new id", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		broker, _ := s.serve(t, s.charge)

		broker.Deliver(t, message.NewMessage("e1", []byte("placed")))
		broker.Deliver(t, message.NewMessage("e1", []byte("paid")))
		broker.Deliver(t, message.NewMessage("e2", []byte("paid")))
		s.run(t, done, "discard", testdb.Dead(t, s.ib)[0].Key.String())
		db.AwaitOnce(t, "e1", "e2")
	})
}

func TestTheConsoleBehindALoginRecordsTheUser(t *testing.T) {
	t.Parallel()

	userOf := func(r *http.Request) string {
		name, _, _ := r.BasicAuth()

		return name
	}

	s := withDeadLetters(t, testdb.Open(t, testdb.SQLite))
	pages := s.pages(t, console.WithUser(userOf), console.WithAuthorize(func(r *http.Request) bool { return userOf(r) == "ann" }))

	mux := http.NewServeMux()
	mux.HandleFunc("/inbox/", func(w http.ResponseWriter, r *http.Request) {
		if userOf(r) == "" {
			w.WriteHeader(http.StatusUnauthorized)

			return
		}

		pages.ServeHTTP(w, r)
	})

	opening, page := httptest.NewRequest(http.MethodGet, "/inbox/event?id="+s.key, nil), httptest.NewRecorder()
	opening.SetBasicAuth("ann", "")
	mux.ServeHTTP(page, opening)

	for user, want := range map[string]int{"": http.StatusUnauthorized, "bob": http.StatusForbidden, "ann": http.StatusSeeOther} {
		request := httptest.NewRequest(http.MethodPost, "/inbox/discard", strings.NewReader(keysField(page.Body.String())))
		request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		request.SetBasicAuth(user, "")

		response := httptest.NewRecorder()
		mux.ServeHTTP(response, request)
		require.Equal(t, "status for "+user, response.Code, want)
	}

	require.Equal(t, "discarded by", s.entry(t, "e1").Resolution.By, "ann")
}

func TestALargerPoolRunsMoreHandlersAtOnce(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "while they call another service", func(t *testing.T, db *testdb.DB) {
		const handlers = 4

		db.SetMaxOpenConns(2*handlers + 1)

		var calling atomic.Int64

		answer, respond := context.WithCancel(t.Context())
		defer respond()

		broker, _ := newStation(t, db).serve(t, func(*message.Message) error {
			if calling.Add(1) == handlers {
				respond()
			}

			<-answer.Done()

			return nil
		}, inbox.WithoutOrder())

		broker.DeliverIDs(t, running.Numbered("e%d", handlers)...)
		require.Equal(t, "processed", len(testdb.Entries(t, db.New(t), inbox.Filter{State: inbox.StateProcessed})), handlers)
	})
}
