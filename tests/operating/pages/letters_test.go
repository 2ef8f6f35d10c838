package pages_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func (s site) entry(t *testing.T, key inbox.Key) inbox.Entry {
	t.Helper()

	return testdb.Entries(t, s.ib, inbox.Filter{Keys: []inbox.Key{key}})[0]
}

func (s site) awaitState(t *testing.T, key inbox.Key, state inbox.State) {
	t.Helper()
	require.Eventually(t, "the state "+string(state), func() bool {
		return len(testdb.Entries(t, s.ib, inbox.Filter{Keys: []inbox.Key{key}, State: state})) == 1
	})
}

func TestAnErasureDoesNotWaitForAListedLetter(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "whose outcome no page has shown", func(t *testing.T, db *testdb.DB) {
		release := make(chan struct{})
		defer close(release)

		s, orders := consumeFrom(t, db, func(msg *message.Message) error {
			if string(msg.Payload) == "ann paid" {
				<-release
			}

			return errBank
		}, inbox.WithMaxAttempts(1))

		orders.Deliver(t, message.NewMessage("e1", []byte("ann placed")))
		testdb.AwaitDead(t, s.ib, 1)
		orders.Deliver(t, message.NewMessage("e1", []byte("ann paid")))

		letter := testdb.AwaitDead(t, s.ib, 2)[1].Key
		_, err := s.ib.RequeueCollisions(t.Context(), letter)
		require.OK(t, err)
		s.awaitState(t, letter, inbox.StateLeased)

		answer := post(s, "erase", formOf(get(s, "search?payload=ann"), "erase"))
		require.Equal(t, "the status", answer.Code, http.StatusConflict)
		require.Contains(t, answer.Body.String(), "is in a handler.")
		require.Equal(t, "stored messages", db.Count(t, "inbox_payloads"), 2)
	})
}

func TestAnErasureNamesOtherConsumers(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "also if it ends in a conflict", func(t *testing.T, db *testdb.DB) {
		release := make(chan struct{})
		defer close(release)

		s := consume(t, db, 2, func(msg *message.Message) error {
			if attempt, _ := inbox.AttemptFromContext(msg.Context()); attempt.Number > 1 {
				<-release
			}

			return errBank
		}, inbox.WithBackoff(time.Hour, time.Hour))
		testdb.Bury(t, s.ib, "mailer", "orders", errBank, message.NewMessage("e0", []byte("secret")))
		s.awaitState(t, keyOf("e0"), inbox.StateWaiting)
		s.awaitState(t, keyOf("e1"), inbox.StateWaiting)

		_, err := s.ib.Requeue(t.Context(), keyOf("e1"))
		require.OK(t, err)
		s.awaitState(t, keyOf("e1"), inbox.StateLeased)

		page := post(s, "erase", formOf(get(s, "search?consumer=billing"), "erase")).Body.String()
		require.Contains(t, page, "Only 1 event could be erased")
		require.Contains(t, page, "mailer")
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "whose handled letter keeps its original", func(t *testing.T, db *testdb.DB) {
		s, orders := consumeFrom(t, db, func(*message.Message) error { return nil })
		orders.Deliver(t, message.NewMessage("e1", []byte("placed")))
		s.awaitState(t, keyOf("e1"), inbox.StateProcessed)
		orders.Deliver(t, message.NewMessage("e1", []byte("ann@example.com")))

		letter := s.entry(t, testdb.AwaitDead(t, s.ib, 1)[0].Key)
		require.OK(t, s.ib.RequeueEdited(t.Context(), letter.Key, letter.Revision, []byte("fixed")))
		s.awaitState(t, letter.Key, inbox.StateProcessed)
		testdb.Bury(t, s.ib, "mailer", "orders", errBank, message.NewMessage("e1", nil))

		require.Contains(t, get(s, submit(t, s, "erase", formOf(get(s, "search?consumer=mailer"), "erase"))), "holds data")
	})
}

func TestAFormIsOutdatedByADeadLettersRequeue(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "although its event waits again", func(t *testing.T, db *testdb.DB) {
		s := consume(t, db, 1, func(*message.Message) error { return errBank }, inbox.WithBackoff(time.Hour, time.Hour), inbox.WithMaxAttempts(2))
		s.awaitState(t, keyOf("e0"), inbox.StateWaiting)

		outdated := formOf(get(s, "event?id=e0"), "cancel")

		submit(t, s, "requeue", formOf(get(s, "event?id=e0"), "requeue"))
		testdb.AwaitDead(t, s.ib, 1)
		submit(t, s, "requeue", formOf(get(s, "dead"), "requeue"))
		s.awaitState(t, keyOf("e0"), inbox.StateWaiting)

		answer := post(s, "cancel", outdated)
		require.Equal(t, "the status", answer.Code, http.StatusConflict)
		require.Contains(t, answer.Body.String(), "was requeued")

		result := submit(t, s, "cancel", formOf(get(s, "event?id=e0"), "cancel"))
		require.Equal(t, "the current form cancels", strings.Contains(result, "cancelled=1"), true)
	})
}
