package tools_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"go.uber.org/goleak"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The advice is in docs/testing.md. The problem is reported in cadence-go-client 1129.
//
//nolint:paralleltest // looks at all goroutines
func TestGoleakPassesOnceTheInboxsDBIsClosed(t *testing.T) {
	db := testdb.OpenWithEffects(t, testdb.SQLite)
	earlier := goleak.IgnoreCurrent()

	pool := testdb.Reopen(t, db.Engine, db.DSN, db.Schema)
	ib, orders, router := pool.New(t), running.NewBroker(), running.NewRouter(t)

	router.AddMiddleware(inbox.FailuresOnly(nil), ib.Middleware)
	router.AddPlugin(ib.Plugin)
	router.AddConsumerHandler("billing", "orders", orders, func(msg *message.Message) error {
		return db.WriteEffect(msg.Context(), ib.DB(), msg.UUID)
	})

	stop := running.Run(t, router)
	orders.DeliverIDs(t, "order-1")
	stop()
	require.OK(t, pool.Close())
	require.ErrorNames(t, goleak.Find(earlier), "database/sql.(*DB).connectionOpener")

	require.OK(t, ib.DB().Close())
	require.Eventually(t, "goleak passes", func() bool { return goleak.Find(earlier) == nil })
}
