package pages_test

import (
	"errors"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var errBank = errors.New("the bank is down")

// consume runs the consumer billing, and delivers the events e0, e1 and so on.
func consume(t *testing.T, db *testdb.DB, events int, handle message.NoPublishHandlerFunc, opts ...inbox.SubscriberOption) site {
	t.Helper()

	s, orders := consumeFrom(t, db, handle, opts...)
	for _, id := range running.Numbered("e%d", events) {
		orders.DeliverIDs(t, id)
	}

	return s
}

// consumeFrom runs the consumer billing, and returns its topic.
func consumeFrom(t *testing.T, db *testdb.DB, handle message.NoPublishHandlerFunc, opts ...inbox.SubscriberOption) (site, running.Broker) {
	t.Helper()

	s := open(t, db.New(t), console.WithAuthorize(anybody), console.WithAuthorizeCancel(anybody), console.WithAuthorizeErase(anybody))

	return s, fixture.Serve(t, s.ib, handle, append(opts, inbox.WithoutOrder())...)
}

func TestAFormOfAFailingConsumer(t *testing.T) {
	t.Parallel()

	// On SQLite, a handler's transaction blocks every other write.
	servers := []testdb.Engine{testdb.PGX, testdb.MySQL}

	for action, done := range map[string]string{"cancel": "cancelled", "erase": "erased"} {
		testdb.ForEach(t, servers, action+" reaches every event, although some are always in the handler", func(t *testing.T, db *testdb.DB) {
			s := consume(t, db, 8, func(*message.Message) error {
				time.Sleep(30 * time.Millisecond) // a slow call

				return errBank
			}, inbox.WithMaxAttempts(1_000_000), inbox.WithBackoff(200*time.Millisecond, 200*time.Millisecond))

			var page string

			require.Eventually(t, "all events are listed", func() bool {
				page = get(s, "search?error=bank")

				return strings.Contains(page, "8 matches")
			})
			require.Eventually(t, "an event is in the handler", func() bool {
				return len(testdb.Entries(t, s.ib, inbox.Filter{State: inbox.StateLeased})) > 0
			})

			require.Equal(t, "the result", findAll(submit(t, s, action, formOf(page, action)), done+`=(\d+)`), []string{"8"})
			require.Equal(t, "stored messages", db.Count(t, "inbox_payloads"), 0)
		})
	}

	testdb.ForEach(t, servers, "admits what it has cancelled beside a handler that does not return", func(t *testing.T, db *testdb.DB) {
		var hasFailed atomic.Bool

		started := make(chan struct{}, 1)

		s := consume(t, db, 2, func(msg *message.Message) error {
			if msg.UUID == "e1" && hasFailed.Swap(true) {
				started <- struct{}{}
				<-t.Context().Done()
			}

			return errBank
		}, inbox.WithBackoff(time.Hour, time.Hour))

		require.Eventually(t, "e1 waits", func() bool { return strings.Contains(get(s, "event?id=e1"), "Retry now") })
		submit(t, s, "requeue", formOf(get(s, "event?id=e1"), "requeue"))
		require.Await(t, "the handler", started)
		require.Eventually(t, "e0 waits", func() bool { return strings.Contains(get(s, "event?id=e0"), "Retry now") })

		answer := post(s, "cancel", formOf(get(s, "search?state=unprocessed"), "cancel"))
		require.Equal(t, "status", answer.Code, http.StatusConflict)
		require.Equal(t, "cancelled", findAll(answer.Body.String(), `Only (.+) could be cancelled`), []string{"1 event"})
		require.Equal(t, "left", findAll(answer.Body.String(), `>(\w+)</a> of billing is in a handler`), []string{"e1"})

		requirePauseAndReturn(t, s, formOf(answer.Body.String(), "pause-and-return"))
	})

	for outcome, last := range map[string]error{"was handled": nil, "has become a dead letter": errBank} {
		testdb.ForEachDialect(t, "after its event "+outcome, func(t *testing.T, db *testdb.DB) {
			outcomes := make(chan error, 2)
			outcomes <- errBank
			outcomes <- last

			s := consume(t, db, 1, func(*message.Message) error { return <-outcomes },
				inbox.WithMaxAttempts(2), inbox.WithBackoff(time.Hour, time.Hour))

			require.Eventually(t, "e0 waits", func() bool { return strings.Contains(get(s, "event?id=e0"), "Retry now") })
			page := get(s, "event?id=e0")

			submit(t, s, "requeue", formOf(page, "requeue"))
			require.Eventually(t, "the second attempt has ended", func() bool { return !strings.Contains(get(s, "event?id=e0"), "Next attempt") })

			refusal := post(s, "cancel", formOf(page, "cancel")).Body.String()
			require.Equal(t, "the change", findAll(refusal, `>e0</a> of billing (.+)\.`), []string{outcome})
			require.Equal(t, "the erasure is accepted", post(s, "erase", formOf(page, "erase")).Code == http.StatusSeeOther, last != nil)
		})
	}
}

// requirePauseAndReturn submits a conflict's offer to pause billing, first with a way back that leaves the console.
func requirePauseAndReturn(t *testing.T, s site, form url.Values) {
	t.Helper()

	paused := func() []string {
		stats, err := s.ib.Stats(t.Context())
		require.OK(t, err)

		return stats.Paused
	}

	form.Set("back", "https://example.com/")
	require.Equal(t, "status for another site", post(s, "pause-and-return", form).Code, http.StatusBadRequest)
	require.Equal(t, "paused consumers after the refusal", len(paused()), 0)

	const back = "search?state=unprocessed"

	form.Set("back", back)
	answer := post(s, "pause-and-return", form)
	require.Equal(t, "status", answer.Code, http.StatusTemporaryRedirect)
	require.Equal(t, "location", answer.Header().Get("Location"), back)
	require.Equal(t, "paused consumers", paused(), []string{"billing"})
	require.Equal(t, "the page says so", strings.Contains(post(s, back, form).Body.String(), "Paused billing."), true)
}
