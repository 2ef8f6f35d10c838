package publishing_test

import (
	"context"
	"slices"
	"strconv"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// If the first instance were slow to merge its progress with the row, the second instance would resend the messages.
func TestAnEventWithManyOutputsMovesBetweenInstances(t *testing.T) {
	t.Parallel()

	onOneDialect(t, "and each message goes out once", func(t *testing.T, first *service) {
		const outputs = 100_000

		var want []string

		second := newService(t, first.DB)
		first.broker.refuse("10", 1)
		second.broker.refuse("20", 1)

		require.ErrorIs(t, first.Handle("e1", func(ctx context.Context) error {
			for i := range outputs {
				require.OK(t, first.publish(ctx, strconv.Itoa(i)))
				want = append(want, "paid:"+strconv.Itoa(i))
			}

			return nil
		}), errBrokerDown)
		require.ErrorIs(t, second.Handle("e1", mustNotRun), errBrokerDown)

		fixture.StartUpkeep(t, first.Inbox) // its heartbeat reports a long delivery
		fixture.StartUpkeep(t, second.Inbox)

		require.OK(t, first.Handle("e1", mustNotRun))
		first.awaitForgotten(t)

		require.Equal(t, "published messages", len(first.broker.all())+len(second.broker.all()), outputs)
		first.broker.require(t, slices.Concat(want[:10], want[20:])...)
		second.broker.require(t, want[10:20]...)
	})
}
