package pgx_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// nesting says on which transaction the next transaction begins.
type nesting string

const (
	sideBySide      nesting = "side by side"
	insideEachOther nesting = "inside each other"
)

// leaveUnreleased handles an event that writes in count nested transactions, and commits only the outer transaction.
func (s *service) leaveUnreleased(tb testing.TB, pool *pgxinbox.Pool, how nesting, count int) {
	tb.Helper()

	require.OK(tb, s.Handle(watermill.NewUUID(), func(ctx context.Context) error {
		outer, err := pool.Begin(ctx)
		require.OK(tb, err)

		parent := outer

		for range count {
			inner, err := parent.Begin(ctx)
			require.OK(tb, err)
			require.OK(tb, s.insert(ctx, inner, watermill.NewUUID()))

			if how == insideEachOther {
				parent = inner
			}
		}

		return outer.Commit(ctx)
	}))
}

func TestManyUnreleasedTransactionsKeepTheirWrites(t *testing.T) {
	t.Parallel()

	for _, how := range []nesting{sideBySide, insideEachOther} {
		s := newService(t, 2)
		s.leaveUnreleased(t, pgxinbox.NewPool(s.Inbox, s.pool), how, 200)
		require.Equal(t, "effects "+string(how), s.Count(t, "effects"), 200)
	}
}

// BenchmarkUnreleasedTransactions shows whether the time of a nested transaction depends on how many are open.
func BenchmarkUnreleasedTransactions(b *testing.B) {
	for _, how := range []nesting{sideBySide, insideEachOther} {
		for _, count := range []int{200, 2000} {
			b.Run(fmt.Sprintf("%s/%d", how, count), func(b *testing.B) {
				s := newService(b, 2)
				pool := pgxinbox.NewPool(s.Inbox, s.pool)

				for b.Loop() {
					s.leaveUnreleased(b, pool, how, count)
				}

				b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N*count), "µs/tx")
			})
		}
	}
}
