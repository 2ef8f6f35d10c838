package pgx_test

import (
	"cmp"
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestAnAckedFailureIsDroppedIfItsStatementsHaveLeftNothing(t *testing.T) {
	t.Parallel()

	type work func(ctx context.Context, pool *pgxinbox.Pool, table string) error

	exec := func(verb, rest string) work {
		return func(ctx context.Context, pool *pgxinbox.Pool, table string) error {
			_, err := pool.Exec(ctx, verb+table+rest)

			return err
		}
	}
	query := func(rest string) work {
		return func(ctx context.Context, pool *pgxinbox.Pool, table string) error {
			return pool.QueryRow(ctx, "DELETE FROM "+table+rest).Scan(new(int))
		}
	}

	for name, c := range map[string]struct {
		work      work
		isDropped bool
	}{
		"a rejected INSERT":                   {exec("INSERT INTO ", " (event) VALUES (NULL)"), true},
		"an INSERT that meets a conflict":     {exec("INSERT INTO ", " (event) VALUES ('earlier') ON CONFLICT (event) DO NOTHING"), true},
		"an UPDATE of no row":                 {exec("UPDATE ", " SET note = '' WHERE event = 'missing'"), true},
		"an UPDATE of a row":                  {exec("UPDATE ", " SET note = 'paid'"), false},
		"a query that returns no row":         {query(" WHERE event = 'missing' RETURNING event"), true},
		"a query whose row cannot be scanned": {query(" RETURNING event"), false},
		"a query that cannot return its rows": {query(""), false},
		"a repository's rollback": {func(ctx context.Context, pool *pgxinbox.Pool, table string) error {
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				_, err := tx.Exec(ctx, "DELETE FROM "+table)

				return cmp.Or(err, errUnlucky)
			})
		}, true},
		"a batch whose last statement finds no row": {func(ctx context.Context, pool *pgxinbox.Pool, table string) error {
			var batch pgx.Batch
			for _, event := range []string{"earlier", "missing"} {
				batch.Queue("DELETE FROM "+table+" WHERE event = $1", event)
			}

			return pool.SendBatch(ctx, &batch).Close()
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s, router, orders := newService(t, 2), running.NewRouter(t), running.NewBroker()
			s.Exec(t, "CREATE UNIQUE INDEX ON "+s.effects.Sanitize()+" (event)")
			require.OK(t, s.WriteEffect(t.Context(), s.DB, "earlier"))

			pool := pgxinbox.NewPool(s.Inbox, s.pool)
			router.AddConsumerHandler("billing", "orders", orders, func(msg *message.Message) error {
				defer msg.Ack()

				return cmp.Or(c.work(msg.Context(), pool, s.effects.Sanitize()), errUnlucky)
			}).AddMiddleware(s.Inbox.Middleware)
			running.Run(t, router)

			msg := message.NewMessage("e1", nil)
			orders <- msg

			require.Await(t, "the expected answer", map[bool]<-chan struct{}{true: msg.Acked(), false: msg.Nacked()}[c.isDropped])
			s.RequireOnce(t, "earlier")
		})
	}
}
