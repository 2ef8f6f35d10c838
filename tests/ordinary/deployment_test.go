package ordinary_test

import (
	"context"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestCleanDeployments(t *testing.T) {
	t.Parallel()

	compare(t, comparison{
		name: "repeat no message", engines: anyEngine(),
		run: func(t *testing.T, s *service) {
			db, shared := s.pool.tables, s.pool

			for event := range 5 {
				own := testdb.Reopen(t, db.Engine, db.DSN, db.Schema)
				own.SetDuration(t, "Forget", time.Hour)
				own.SetDuration(t, "Resign", require.Patience)
				s.pool = &repository{DB: own.DB, tables: own}

				in := s.start(t, publishInvoice)
				require.Equal(t, "acked", in.offer(t.Context(), event), true)
				in.stop()
				require.OK(t, own.Close()) // the process exits
			}

			if s.pool = shared; s.mode != plain {
				db.SetDuration(t, "Resend", 100*time.Millisecond)
				s.start(t, publishInvoice)
				require.Eventually(t, "no message is saved", func() bool { return db.Count(t, "inbox_outputs") == 0 })
			}
		},
		want: outcome{Messages: running.Numbered("invoice-%d", 5)},
	})
}

// Both services are this test binary, as the subcommands of one program are.
func TestTwoServicesOnTheSameTables(t *testing.T) {
	t.Parallel()

	compare(t, comparison{
		name: "keep their messages apart", engines: anyEngine(),
		run: func(t *testing.T, s *service) {
			failPublishes(&s.broker, 1, 4)
			failPublishes(&s.poison, 1, 1)

			billing := s.start(t, publishInvoice)
			require.Equal(t, "acked", billing.offer(t.Context(), 0), false)
			billing.stop()

			s.pool.tables.SetDuration(t, "Resend", 100*time.Millisecond)

			// A pass of shipping's background work meets billing's older message before its own.
			shipping := &service{mode: s.mode, options: s.options, retry: s.retry, timeout: s.timeout, pool: s.pool}
			failPublishes(&shipping.poison, 1, 1)
			shipping.broker.FailWith(fixture.ErrBrokerDown)
			shipping.options = append(shipping.options, inbox.WithLogger(fixture.NewLog()))

			in := shipping.startAs(t, "shipping", func(ctx context.Context, in *instance, _ int) error { return in.publish(ctx, "label") })
			require.Equal(t, "acked", in.offer(t.Context(), 0), false)
			shipping.broker.FailWith(nil)

			shipping.awaitResend(t, in)
			require.Equal(t, "shipping's messages", shipping.broker.UUIDs(), []string{"label"})
			s.awaitResend(t, s.start(t, publishInvoice))
		},
		want: outcome{Messages: []string{"invoice-0"}},
	})
}

// awaitResend waits for a message of event 0. Only plain Watermill gets a redelivery.
func (s *service) awaitResend(t *testing.T, in *instance) {
	t.Helper()

	if s.mode == plain {
		in.deliver(t, 1, 1)
	}

	require.Eventually(t, "a message", func() bool { return len(s.broker.UUIDs()) > 0 })
}
