package stacks_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/zeromicro/go-zero/core/stores/sqlx"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The set-up and the way round TransactCtx are those of docs/data-layers.md.
func TestGoZero(t *testing.T) {
	t.Parallel()
	sqlx.DisableLog()

	engines := []testdb.Engine{testdb.PQ, testdb.MySQL}

	testdb.ForEach(t, engines, "TransactCtx fails", func(t *testing.T, db *testdb.DB) {
		s := fixture.New(t, db, fixture.Consumer("billing"))

		require.ErrorNames(t, s.Handle("order", func(ctx context.Context) error {
			return sqlx.NewSqlConnFromDB(s.Inbox.DB()).TransactCtx(ctx, func(ctx context.Context, session sqlx.Session) error {
				_, err := session.ExecCtx(ctx, db.InsertEffect(), "order")

				return err
			})
		}), "begun without the handler's context")
		db.RequireOnce(t)
	})

	testdb.ForEach(t, engines, "a function that fails needs the deferred Rollback", func(t *testing.T, db *testdb.DB) {
		s := fixture.New(t, db, fixture.Consumer("billing"))

		// The handler tolerates the function's error.
		handle := func(rollsBack bool) error {
			return s.Handle("order", func(ctx context.Context) error {
				tx, err := s.Inbox.DB().BeginTx(context.WithoutCancel(ctx), nil)
				if err != nil {
					return err
				}

				t.Cleanup(func() { _ = tx.Rollback() })

				if rollsBack {
					defer func() { _ = tx.Rollback() }()
				}

				_, err = sqlx.NewSessionFromTx(tx).ExecCtx(ctx, db.InsertEffect(), "never committed")

				return err
			})
		}

		require.ErrorNames(t, handle(false), "neither committed nor rolled back")
		require.OK(t, handle(true))
		db.RequireOnce(t)
	})

	testdb.ForEach(t, engines, "a session of BeginTx joins", func(t *testing.T, db *testdb.DB) {
		pool, err := sqlx.NewSqlConn(db.Engine.Driver, db.DSN).RawDB()
		require.OK(t, err)

		s := fixture.NewShop(t, &testdb.DB{DB: pool, Engine: db.Engine, Schema: db.Schema})
		conn := sqlx.NewSqlConnFromDB(s.Inbox.DB())

		serveDay(t, s, func(msg *message.Message) error {
			ctx := msg.Context()

			if err := conn.QueryRowCtx(ctx, new(int), "SELECT 1"); err != nil {
				return err
			}

			tx, err := s.Inbox.DB().BeginTx(ctx, nil)
			if err != nil {
				return err
			}
			defer func() { _ = tx.Rollback() }()

			if _, err := sqlx.NewSessionFromTx(tx).ExecCtx(ctx, db.InsertEffect(), msg.UUID); err != nil {
				return err
			}

			return tx.Commit()
		})
		s.Log.RequireWarnings(t)
	})
}
