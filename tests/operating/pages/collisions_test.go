package pages_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestCollisionLettersHaveTheirOwnButton(t *testing.T) {
	t.Parallel()

	handler := func(*message.Message) error { return nil }
	collide := func(t *testing.T, orders running.Broker) {
		t.Helper()
		orders.Deliver(t, message.NewMessage("e1", []byte("placed")))
		orders.Deliver(t, message.NewMessage("e1", []byte("paid")))
	}

	testdb.ForEachDialect(t, "which alone requeues them", func(t *testing.T, db *testdb.DB) {
		s := newSite(t, db)
		collide(t, fixture.Serve(t, s.ib, handler))

		event := "event?id=" + testdb.Dead(t, s.ib)[0].Key.String()

		for path, want := range map[string]string{
			"":                      "Collision letters",
			"consumer?name=billing": "Collision letters",
			"dead":                  "collision letters, not attempted",
			"search?state=dead":     "leaves out the collision letters",
			event:                   "Handle as another event",
		} {
			page := get(s, path)
			require.Equal(t, path+" has "+want, strings.Contains(page, want), true)
			require.Equal(t, path+" has an ordinary requeue", strings.Contains(page, `action="requeue"`), false)
		}

		require.Contains(t, get(s, event), "and otherwise handle it as another event")

		form := formOf(get(s, "dead"), "requeue-collisions")
		submitOutdated(t, s, "requeue", form)
		require.Equal(t, "letters after an ordinary requeue", len(s.deadIDs(t)), 1)

		submit(t, s, "requeue-collisions", form)
		require.Eventually(t, "the letter is processed", func() bool { return db.Count(t, "inbox_payloads") == 0 })
	})

	testdb.ForEachDialect(t, "which names the route under the middleware alone", func(t *testing.T, db *testdb.DB) {
		s, orders, router := newSite(t, db), running.NewBroker(), running.NewRouter(t)
		router.AddConsumerHandler("billing", "orders", orders, handler).AddMiddleware(s.ib.Middleware)
		running.Run(t, router)
		collide(t, orders)

		form := formOf(get(s, "dead"), "discard") // the page offers no requeue, but an older page may
		answer := post(s, "requeue-collisions", form)
		require.Equal(t, "status", answer.Code, http.StatusConflict)
		require.Equal(t, "the route is named", strings.Contains(answer.Body.String(), "under a new id"), true)
	})
}
