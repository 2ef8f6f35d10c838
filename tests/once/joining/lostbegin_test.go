package joining_test

import (
	"cmp"
	"context"
	"database/sql"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The handler is a step of a saga. It answers every error of its repository with a rejection, without the context.
func TestASagaGetsOneAnswerIfItsFirstCallFindsTheConnectionGone(t *testing.T) {
	t.Parallel()

	for name, firstCall := range map[string]func(context.Context, *sql.DB) error{
		"BeginTx": func(ctx context.Context, pool *sql.DB) error {
			tx, err := pool.BeginTx(ctx, nil)
			if err != nil {
				return err
			}

			return tx.Commit()
		},
		"a query": func(ctx context.Context, pool *sql.DB) error {
			return pool.QueryRowContext(ctx, "SELECT 1").Scan(new(int))
		},
	} {
		testdb.ForEach(t, testdb.Servers, name, func(t *testing.T, direct *testdb.DB) {
			db, wire := direct.ThroughWire(t)
			s, replies := fixture.New(t, db, fixture.Consumer("stock")), new(running.Recorder)

			events := fixture.NewPublisher(t, s.Inbox, "events", replies)

			var calls atomic.Int32

			router, orders := running.NewRouter(t), running.NewBroker()
			router.AddMiddleware(inbox.FailuresOnly(nil), s.Inbox.Middleware)
			router.AddConsumerHandler("stock", "orders", orders, func(msg *message.Message) error {
				if calls.Add(1) == 1 {
					wire.Cut()
				}

				if firstCall(msg.Context(), s.Inbox.DB()) != nil || s.Write(msg.Context(), "e1") != nil {
					return events.Publish("replies", message.NewMessage("rejected", nil))
				}

				return events.Publish("replies", message.NewMessage("accepted", nil))
			})
			running.Run(t, router)

			require.Eventually(t, "a delivery is acked", func() bool {
				order := message.NewMessage("e1", nil)
				orders <- order

				return running.AwaitAnswer(t, order)
			})
			require.Equal(t, "answers", replies.UUIDs(), []string{"accepted"})
			direct.RequireOnce(t, "e1")
		})
	}
}

func TestAnOptionalBeginTxMayFailInALivingTransaction(t *testing.T) {
	t.Parallel()

	// tolerate calls BeginTx, and goes on without it.
	tolerate := func(ctx context.Context, t *testing.T, s *fixture.Service) {
		if tx, err := s.Inbox.DB().BeginTx(ctx, nil); err == nil {
			t.Error("BeginTx has succeeded")
			require.OK(t, tx.Rollback())
		}
	}

	testdb.ForEach(t, testdb.ExceptPgdriver(testdb.Postgres...), "during the open rows of the sql.Tx", func(t *testing.T, db *testdb.DB) {
		s := fixture.New(t, db, fixture.Consumer("stock"))

		require.OK(t, s.Handle("e1", func(ctx context.Context) error {
			tx, _ := inbox.TxFromContext(ctx)

			rows, err := tx.QueryContext(ctx, "SELECT generate_series(1, 10)")
			require.OK(t, err)

			defer rows.Close()

			tolerate(ctx, t, s)

			return cmp.Or(rows.Err(), rows.Close(), s.Write(ctx, "e1"))
		}))
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.OnlyMariaDB(), "after an Aria table", func(t *testing.T, db *testdb.DB) {
		s := fixture.New(t, db, fixture.Consumer("stock"))
		db.Exec(t, "CREATE TABLE "+db.Table("audit")+" (id int) ENGINE=Aria TRANSACTIONAL=1")

		require.OK(t, s.Handle("e1", func(ctx context.Context) error {
			_, err := s.Inbox.DB().ExecContext(ctx, "INSERT INTO "+db.Table("audit")+" VALUES (1)")
			tolerate(ctx, t, s)

			return cmp.Or(err, s.Write(ctx, "e1"))
		}))
		db.RequireOnce(t, "e1")
	})
}
