package remedies_test

import (
	"database/sql"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAnEventThatWasLostBeforeItsHandlerCanBePublishedAgain(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	db := testdb.OpenWithEffects(t, testdb.PGX)
	operator := db.New(t)
	log := fixture.NewLog()

	// While it cannot delete the record, the inbox cannot turn the event into a dead letter.
	refuse := db.Table("refuse")
	db.Exec(t, "CREATE FUNCTION "+refuse+"() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'refused'; END $$")
	db.Exec(t, "CREATE TRIGGER refuse BEFORE DELETE ON "+db.Table("inbox")+" FOR EACH ROW EXECUTE FUNCTION "+refuse+"()")

	deliverBehind := func(middlewares ...message.HandlerMiddleware) (stop func()) {
		ib, router, orders := db.New(t, inbox.WithLogger(log)), running.NewRouter(t), running.NewBroker()
		sub, err := ib.Subscriber("billing", orders)
		require.OK(t, err)

		router.AddMiddleware(middlewares...)
		router.AddMiddleware(ib.Middleware)
		router.AddConsumerHandler("billing", "orders", sub, func(msg *message.Message) error {
			return db.WriteEffectInTx(msg.Context(), msg.UUID)
		})
		stop = running.Run(t, router)
		orders.DeliverIDs(t, "e1")

		return stop
	}

	stop := deliverBehind(running.Before(func(msg *message.Message) error {
		return inbox.InTx(msg.Context(), func(*sql.Tx) error { return nil })
	}))

	require.Eventually(t, "the loss is logged", func() bool { return log.Count("lost-before-handler") > 0 })
	stop()
	db.RequireOnce(t)
	db.Exec(t, "DROP FUNCTION "+refuse+" CASCADE")

	_, err := operator.Forget(t.Context(), inbox.Event{Consumer: "billing", Source: "orders", ID: "e1"})
	require.OK(t, err)

	deliverBehind()
	db.AwaitOnce(t, "e1")
}
