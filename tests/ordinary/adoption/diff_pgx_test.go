package adoption_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// pgxRepository is on either of the guide's two pools.
type pgxRepository interface {
	Exec(ctx context.Context, query string, args ...any) (pgconn.CommandTag, error)
}

func NewRepository(db pgxRepository) pgxRepository { return db }

func applyPgxDiff(ctx context.Context, pool *pgxpool.Pool, check func(error)) (*inbox.Inbox, pgxRepository) {
	ib, db, err := pgxinbox.New(pool)
	check(err)
	check(ib.Migrate(ctx))
	repo := NewRepository(db) // its parameter and its field become *pgxinbox.Pool

	return ib, repo
}

func TestTheGuidesDiffForAPgxPoolIsTheTestedCode(t *testing.T) {
	t.Parallel()

	diffs := strings.Split(readPage(t, guidePage), "```diff\n")
	require.Equal(t, "the guide's diffs", len(diffs)-1, 1)

	diff, _, _ := strings.Cut(diffs[1], "```")
	_, wiring, _ := strings.Cut(diff, "@@\n")

	source, err := os.ReadFile("diff_pgx_test.go")
	require.OK(t, err)
	require.Equal(t, "occurrences of the diff", strings.Count(strings.ReplaceAll(string(source), "\t", ""), sideOf(wiring, "-")), 1)
}

// The handler announces only a charge that is new, and its first attempt fails.
func TestARepositoryThatStaysOnThePgxPoolLosesMessages(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	for isMoved, want := range map[bool][]string{true: {"order-1"}, false: nil} {
		t.Run(fmt.Sprint("moved: ", isMoved), func(t *testing.T) {
			t.Parallel()

			db, source, router, invoices := newChargesDatabase(t), running.NewBroker(), message.NewDefaultRouter(nil), new(running.Recorder)
			db.Exec(t, "CREATE UNIQUE INDEX ON charges (reference)")

			pool, err := pgxpool.New(t.Context(), db.DSN)
			require.OK(t, err)
			t.Cleanup(pool.Close)

			ib, repo := applyPgxDiff(t.Context(), pool, func(err error) { require.OK(t, err) })
			if !isMoved {
				repo = pool
			}

			events := fixture.NewPublisher(t, ib, "events", invoices)

			router.AddMiddleware(inbox.FailuresOnly(nil), ib.Middleware)
			router.AddPlugin(ib.Plugin)
			router.AddConsumerHandler("billing", "orders", source, failingOnce(func(msg *message.Message) error {
				inserted, err := repo.Exec(msg.Context(), insertCharge+" ON CONFLICT DO NOTHING", msg.UUID)
				if err != nil || inserted.RowsAffected() == 0 {
					return err
				}

				return events.Publish("invoices", message.NewMessageWithContext(msg.Context(), msg.UUID, nil))
			}))
			running.Run(t, router)

			deliverWithDuplicate(t, source)
			require.Equal(t, "charges", countCharges(t, db), 1)
			require.Equal(t, "invoices", invoices.UUIDs(), want)
		})
	}
}
