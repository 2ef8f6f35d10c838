package console_test

import (
	"errors"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func anybody(*http.Request) bool { return true }

type downBroker struct{}

func (downBroker) Publish(string, ...*message.Message) error {
	return errors.New("the topic is missing")
}

func (downBroker) Close() error { return nil }

func TestErasingErrorsSparesAnEventThatHasCommittedSince(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.PGX)
	ib, router, orders := db.New(t), running.NewRouter(t), running.NewBroker()

	invoices, err := ib.Publisher("invoices", downBroker{})
	require.OK(t, err)

	site, err := console.New(ib, console.WithAuthorizeErase(anybody))
	require.OK(t, err)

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

	db := testdb.Open(t, testdb.PGX)
	ib := db.New(t)

	site, err := console.New(ib, console.WithAuthorize(anybody))
	require.OK(t, err)

	locking, err := db.BeginTx(t.Context(), nil)
	require.OK(t, err)

	_, err = locking.ExecContext(t.Context(), `LOCK TABLE `+db.Table("inbox_payloads"))
	require.OK(t, err)

	submit(t, site, "pause", url.Values{"consumer": {"billing"}})
	require.OK(t, locking.Rollback())

	stats, err := ib.Stats(t.Context())
	require.OK(t, err)
	require.Equal(t, "paused consumers", stats.Paused, []string{"billing"})
}
