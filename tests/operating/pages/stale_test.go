package pages_test

import (
	"errors"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestErasingErrorsSparesAnEventThatHasCommittedSince(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	db := testdb.Open(t, testdb.PGX)
	ib, router, orders := db.New(t), running.NewRouter(t), running.NewBroker()

	invoices := fixture.NewPublisher(t, ib, "invoices", running.Failing(errors.New("the topic is missing")))

	site := open(t, ib, console.WithAuthorizeErase(anybody))

	var isFixed atomic.Bool

	router.AddPlugin(ib.Plugin)
	router.AddConsumerHandler("billing", "orders", orders, func(msg *message.Message) error {
		if !isFixed.Load() {
			return errors.New("no mailbox for ann@example.com")
		}

		return invoices.Publish("invoices", message.NewMessageWithContext(msg.Context(), "invoice", nil))
	}).AddMiddleware(ib.Middleware)
	running.Run(t, router)

	deliver := func() {
		msg := message.NewMessage("e1", nil)
		orders <- msg

		require.Await(t, "the nack", msg.Nacked())
	}

	var page string

	require.Eventually(t, "the error is listed", func() bool {
		deliver()

		page = get(site, "search?error=ann")

		return strings.Contains(page, "Failing under the middleware alone")
	})

	isFixed.Store(true)
	deliver()
	submitOutdated(t, site, "erase", formOf(page, "erase"))
	require.Equal(t, "events with waiting outputs", db.Count(t, "inbox_outputs"), 1)
}

func TestPausingWhileATableIsLocked(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	db := testdb.Open(t, testdb.PGX)
	ib := db.New(t)

	site := open(t, ib, console.WithAuthorize(anybody))

	locking := db.Hold(t, `LOCK TABLE `+db.Table("inbox_payloads"))

	submit(t, site, "pause", url.Values{"consumer": {"billing"}})
	require.OK(t, locking.Rollback())

	stats, err := ib.Stats(t.Context())
	require.OK(t, err)
	require.Equal(t, "paused consumers", stats.Paused, []string{"billing"})
}
