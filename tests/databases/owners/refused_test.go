package owners_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestASecondServiceDoesNotStart(t *testing.T) {
	t.Parallel()

	withTenants(t, "if it has another schema, whatever it silences", func(t *testing.T, db *testdb.DB) {
		newService(t, db, "a").wired().serve("e1")

		b := newService(t, db, "b", inbox.WithoutWarnings("shared-consumer")).wired()
		b.requireRefusal(b.start())

		newService(t, db, "a").wired().serve("e1", "e2")
		requireOrders(t, db, "a", "e1", "e2")

		_, err := inbox.New(db.DB, inbox.Postgres, inbox.WithoutWarnings("shared-table"))
		require.ErrorNames(t, err, "cannot be silenced")
	})

	withTenants(t, "if only a later entry of its path differs, or it has no tables yet", func(t *testing.T, db *testdb.DB) {
		db.Exec(t, "CREATE SCHEMA common; CREATE TABLE common.rates (); CREATE SCHEMA empty")
		newService(t, db, "common,a").wired().serve()

		for _, path := range []string{"common,b", "empty"} {
			s := newService(t, db, path).wired()
			s.requireRefusal(s.start())
		}
	})

	withTenants(t, "if it is another program with other tables", func(t *testing.T, db *testdb.DB) {
		newService(t, db, "a").wired().serve()
		renameOwner(t, db)
		db.Exec(t, "ALTER TABLE a.orders RENAME TO mails")

		b := newService(t, db, "b").wired()
		b.requireRefusal(b.start())
	})

	withTenants(t, "if the last release has written the record", func(t *testing.T, db *testdb.DB) {
		newService(t, db, "a").wired().serve()
		recordWithoutOwner(t, db, "a")

		b := newService(t, db, "b").wired()
		b.requireRefusal(b.start())
		newService(t, db, "a").wired().serve("e1")
	})

	withTenants(t, "if both start at once", func(t *testing.T, db *testdb.DB) {
		// Both have read that the consumer has no owner before either may write.
		lock := db.Hold(t, "LOCK public.inbox_upkeep IN SHARE MODE")

		results := make(chan error, 2)

		for _, path := range []string{"a", "b"} {
			s := newService(t, db, path).wired()

			go func() { results <- s.start() }()
		}

		require.Eventually(t, "two services that wait to own the consumer", func() bool {
			return db.Int(t, `SELECT count(*) FROM pg_stat_activity
				WHERE datname = current_database() AND wait_event_type = 'Lock'`) == 2
		})
		require.OK(t, lock.Rollback())

		first := require.Await(t, "a start", results)
		second := require.Await(t, "the other start", results)
		require.Equal(t, "exactly one starts", (first == nil) != (second == nil), true)
		require.ErrorNames(t, errors.Join(first, second), "shared-table")
	})

	withTenants(t, "and owns none of its other consumers", func(t *testing.T, db *testdb.DB) {
		newService(t, db, "a").wired().serve()

		b := newService(t, db, "b").wired()
		b.router.AddMiddleware(b.ib.Middleware)
		b.router.AddConsumerHandler("audit", "orders", running.NewBroker(), bill)
		b.requireRefusal(b.start())

		require.Equal(t, "records", db.Lines(t, "SELECT duty FROM public.inbox_upkeep WHERE duty LIKE 'consumer %'"),
			[]string{"consumer billing"})
	})
}

func TestARefusedServiceTakesNothing(t *testing.T) {
	t.Parallel()

	withTenants(t, "without the plugin, its first message is neither skipped nor poisoned", func(t *testing.T, db *testdb.DB) {
		newService(t, db, "a").withoutPlugin().serve("e1")

		poison, err := middleware.PoisonQueue(running.NewPubSub(t), "poison")
		require.OK(t, err)

		b := newService(t, db, "b")
		b.router.AddMiddleware(inbox.FailuresOnly(poison))
		require.OK(t, b.withoutPlugin().start())

		b.requireNack("e1")
		b.requireNack("e2")
		requireOrders(t, db, "b")
	})

	withTenants(t, "after a start during an outage, its first message waits and is refused", func(t *testing.T, db *testdb.DB) {
		newService(t, db, "a").wired().serve("e1")

		wired, line := db.ThroughWire(t)
		plugIn := line.Unplug()

		b := newService(t, wired, "b").wired()
		require.OK(t, b.start())

		msg := message.NewMessage("e1", nil)
		b.broker <- msg

		require.Eventually(t, "the outage", func() bool { return len(b.log.Warnings("database-outage")) > 0 })
		plugIn()
		require.Await(t, "the nack", msg.Nacked())
		require.Equal(t, "logged refusals", len(b.log.Warnings("shared-table")), 1)
	})

	withTenants(t, "its subscriber fetches no stored message", func(t *testing.T, db *testdb.DB) {
		a := newService(t, db, "a")
		testdb.Bury(t, a.ib, "billing", "orders", errors.New("refused"), message.NewMessage("e1", nil))
		_, err := a.ib.Requeue(t.Context(), testdb.Dead(t, a.ib)[0].Key)
		require.OK(t, err)

		subscribed := func(s *service) *service {
			sub, err := s.ib.Subscriber("billing", s.broker)
			require.OK(t, err)
			s.router.AddConsumerHandler("handler", "orders", sub, bill).AddMiddleware(s.ib.Middleware)

			return s
		}

		b := subscribed(newService(t, db, "b"))
		b.requireRefusal(b.start())

		require.OK(t, subscribed(newService(t, db, "a")).start())
		require.Eventually(t, "the owner's effect", func() bool { return db.Int(t, "SELECT count(*) FROM a.orders") == 1 })
		requireOrders(t, db, "b")
	})

	withTenants(t, "it resends only its own outputs", func(t *testing.T, db *testdb.DB) {
		a := newService(t, db, "a", fixture.Consumer("billing"))
		fixture.NewInvoicing(t, a.ib).LeaveUnsent(t, "of a")

		// A pass goes through the outputs in the order of their commits.
		mailer := newService(t, db, "b", fixture.Consumer("mailer"))
		fixture.NewInvoicing(t, mailer.ib).LeaveUnsent(t, "of b")

		b := newService(t, db, "b", fixture.Consumer("billing"))
		invoices := fixture.NewInvoicing(t, b.ib)
		fixture.StartUpkeep(t, b.ib)

		require.Eventually(t, "its own output", func() bool { return slices.Contains(invoices.Sent(), "invoice of of b") })
		require.Equal(t, "resent", invoices.Sent(), []string{"invoice of of b"})
	})
}

func TestTheRemediesOfARefusal(t *testing.T) {
	t.Parallel()

	withTenants(t, "a new service gets its own table", func(t *testing.T, db *testdb.DB) {
		newService(t, db, "a").wired().serve("e1")

		b := newService(t, db, "b", inbox.WithTable("b.inbox"))
		require.OK(t, b.ib.Migrate(t.Context()))
		b.wired().serve("e1")
		requireOrders(t, db, "b", "e1")
	})

	withTenants(t, "a green copy names the default table, and blue still starts", func(t *testing.T, db *testdb.DB) {
		newService(t, db, "a").wired().serve("e1")
		newService(t, db, "b", inbox.WithTable("public.inbox")).wired().serve("e1", "e2")
		requireOrders(t, db, "b", "e2")
		newService(t, db, "a").wired().serve()
	})

	withTenants(t, "services that have shared the table split it", func(t *testing.T, db *testdb.DB) {
		share(t, db)

		refused := newService(t, db, "a").wired()
		refused.requireRefusal(refused.start())

		for schema, skipped := range map[string]string{"a": "e2", "b": "e1"} {
			s := newService(t, db, schema, inbox.WithTable(schema+".inbox"))
			require.OK(t, s.ib.Migrate(t.Context()))

			// `inbox copy --stopped` makes these two calls.
			require.OK(t, refused.ib.CopyProcessed(t.Context(), s.ib, func(int64) {}))
			_, err := refused.ib.CopyUnfinished(t.Context(), s.ib)
			require.OK(t, err)

			_, err = s.ib.Forget(t.Context(), inbox.Event{Consumer: "billing", Source: "orders", ID: skipped})
			require.OK(t, err)

			s.wired().serve("e1", "e2")
			requireOrders(t, db, schema, "e1", "e2")
		}
	})
}

// share lets the service in a handle e1, and then the service in b handle e2, as the last release does.
func share(t *testing.T, db *testdb.DB) {
	t.Helper()

	for i, schema := range []string{"a", "b"} {
		newService(t, db, schema, inbox.WithTable("public.inbox")).wired().serve(fmt.Sprint("e", i+1))
		require.Eventually(t, "the registration", func() bool {
			return db.Int(t, `SELECT count(*) FROM public.inbox_upkeep
				WHERE duty = 'consumer billing' AND last_error::jsonb->>'schema' = $1`, schema) == 1
		})
	}

	recordWithoutOwner(t, db, "b")
}

func TestTheDoctorReportsRivals(t *testing.T) {
	t.Parallel()

	withTenants(t, "to each service, until it is the owner or its rival is gone", func(t *testing.T, db *testdb.DB) {
		isReported := func(path string) bool {
			// The command line always names its table.
			findings, err := newService(t, db, path, inbox.WithTable("inbox")).ib.Check(t.Context())
			require.OK(t, err)

			return slices.ContainsFunc(findings, func(f inbox.Finding) bool { return f.Name == "shared-table" })
		}

		share(t, db)
		require.Equal(t, "before the upgrade", []bool{isReported("a"), isReported("b"), isReported("")}, []bool{true, true, false})

		newService(t, db, "b").wired().serve()
		require.Equal(t, "after the upgrade of b", []bool{isReported("a"), isReported("b")}, []bool{true, false})

		db.Exec(t, "DROP SCHEMA b CASCADE")
		require.Equal(t, "without b", isReported("a"), false)
	})
}

func TestAStartOwnsAllConsumersAtOnce(t *testing.T) {
	t.Parallel()

	withTenants(t, "in one transaction", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, "a").wired()
		s.router.AddMiddleware(s.ib.Middleware)

		for _, name := range running.Numbered("handler %d", 49) {
			s.router.AddConsumerHandler(name, "orders", running.NewBroker(), bill)
		}

		s.serve()

		const owned = "SELECT count(*), count(DISTINCT xmin::text) FROM public.inbox_upkeep WHERE duty LIKE 'consumer %'"

		require.Equal(t, "consumers and transactions", db.Lines(t, owned), []string{"50 1"})
	})
}
