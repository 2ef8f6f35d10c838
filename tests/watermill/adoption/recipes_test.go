package adoption_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/fx"
	"go.uber.org/fx/fxtest"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const insertCharge = "INSERT INTO charges VALUES ($1)"

func newChargesDatabase(t *testing.T) *testdb.DB {
	t.Helper()

	db := newDatabase(t, "recipe_"+strings.ToLower(watermill.NewULID()))
	db.Exec(t, "CREATE TABLE charges (reference text)")

	return db
}

// failingOnce returns a handler that fails after the work of its first call.
func failingOnce(work func(msg *message.Message) error) func(*message.Message) error {
	var first sync.Once

	return func(msg *message.Message) error {
		err := work(msg)
		first.Do(func() { err = errors.New("failed after the work") })

		return err
	}
}

// requireOneCharge delivers an order until it is acked, and then its duplicate.
func requireOneCharge(t *testing.T, db *testdb.DB, source running.Broker) {
	t.Helper()

	failing := message.NewMessage("order-1", nil)
	source <- failing

	require.Await(t, "the nack", failing.Nacked())
	source.DeliverIDs(t, "order-1", "order-1")
	require.Equal(t, "charges", db.Int(t, "SELECT count(*) FROM charges"), 1)
}

func TestRecipe_for_a_Subscribe_loop(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	db, source := newChargesDatabase(t), running.NewBroker()

	ib, err := newBillingInbox(db.DB)
	require.OK(t, err)
	require.OK(t, ib.Migrate(t.Context()))

	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)

	go func() {
		ended <- consume(ctx, ib, source, failingOnce(func(msg *message.Message) error {
			_, err := ib.DB().ExecContext(msg.Context(), insertCharge, msg.UUID)

			return err
		}))
	}()

	requireOneCharge(t, db, source)
	stop()
	require.OK(t, require.Await(t, "the end of the loop", ended))
}

func TestRecipe_for_fx(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	db, source := newChargesDatabase(t), running.NewBroker()
	receipts := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	arrived := running.Collect(t, receipts, "receipts")

	service := fx.Module("billing", // knows nothing of the inbox
		fx.Provide(
			func() *sql.DB { return db.DB },
			func() message.Publisher { return receipts },
			func() *message.Router { return message.NewDefaultRouter(nil) },
		),
		fx.Invoke(func(lc fx.Lifecycle, router *message.Router, db *sql.DB, pub message.Publisher) {
			router.AddConsumerHandler("billing", "orders", source, failingOnce(func(msg *message.Message) error {
				_, err := db.ExecContext(msg.Context(), insertCharge, msg.UUID)

				return errors.Join(err, pub.Publish("receipts", message.NewMessageWithContext(msg.Context(), watermill.NewULID(), nil)))
			}))
			lc.Append(fx.StartHook(func() { running.Run(t, router) }))
		}),
	)

	app := fxtest.New(t, service, withInbox(), fx.NopLogger).RequireStart()
	defer app.RequireStop()

	requireOneCharge(t, db, source)
	require.Equal(t, "receipts", len(arrived()), 1)
}

func (c *Charges) Add(ctx context.Context, reference string) error {
	return pgx.BeginFunc(ctx, c.pool, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, insertCharge, reference)

		return err
	})
}

func TestRecipe_for_a_pgx_pool(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	db, source, router := newChargesDatabase(t), running.NewBroker(), message.NewDefaultRouter(nil)

	pool, err := pgxpool.New(t.Context(), db.DSN)
	require.OK(t, err)
	t.Cleanup(pool.Close)

	ib, charges, err := newInboxOnPgx(pool)
	require.OK(t, err)
	require.OK(t, ib.Migrate(t.Context()))

	router.AddMiddleware(ib.Middleware)
	router.AddConsumerHandler("billing", "orders", source, failingOnce(func(msg *message.Message) error { return charges.Add(msg.Context(), msg.UUID) }))
	running.Run(t, router)

	requireOneCharge(t, db, source)
}
