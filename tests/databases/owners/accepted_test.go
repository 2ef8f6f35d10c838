package owners_test

import (
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// afterEachRecord runs a test on the record of this version, and on that of the last release.
func afterEachRecord(t *testing.T, sentence, path string, test testdb.Test) {
	t.Helper()

	for _, record := range []string{"with an owner", "without an owner"} {
		withTenants(t, sentence+", "+record, func(t *testing.T, db *testdb.DB) {
			db.Exec(t, "CREATE TABLE public.orders (id text); CREATE TABLE public.schema_migrations ()")
			newService(t, db, path).wired().serve()

			if record == "without an owner" {
				recordWithoutOwner(t, db, path)
			}

			test(t, db)
		})
	}
}

// asNewRole creates a role that may handle events but may not use the upkeep table. It has the name db.Schema.
func asNewRole(t *testing.T, db *testdb.DB) *testdb.DB {
	t.Helper()

	role := db.Schema
	db.Exec(t, "CREATE ROLE "+role+" LOGIN")
	t.Cleanup(func() { db.Exec(t, "DROP OWNED BY "+role+"; DROP ROLE "+role) })

	db.Exec(t, "GRANT USAGE ON SCHEMA a, b, "+role+" TO "+role)
	db.Exec(t, "GRANT ALL ON ALL TABLES IN SCHEMA public, a, b TO "+role+"; REVOKE ALL ON public.inbox_upkeep FROM "+role)

	return db.AsRole(t, role)
}

func TestTheSameServiceStarts(t *testing.T) {
	t.Parallel()

	afterEachRecord(t, "after its tables have moved to a schema", "public", func(t *testing.T, db *testdb.DB) {
		db.Exec(t, "CREATE SCHEMA shop; ALTER TABLE public.orders SET SCHEMA shop; CREATE TABLE shop.schema_migrations ()")
		newService(t, db, "shop").wired().serve("e1")
		requireOrders(t, db, "shop", "e1")
	})

	afterEachRecord(t, "with a schema that is named after its role", "public", func(t *testing.T, db *testdb.DB) {
		role := asNewRole(t, db)
		db.Exec(t, "GRANT ALL ON public.inbox_upkeep TO "+db.Schema)
		require.Equal(t, "the current schema", role.Lines(t, "SELECT current_schema()"), []string{db.Schema})

		newService(t, role, "").wired().serve("e1")
		requireOrders(t, db, "public", "e1")
	})

	afterEachRecord(t, "with a new first entry in its search_path", "a", func(t *testing.T, db *testdb.DB) {
		db.Exec(t, "CREATE SCHEMA audit; CREATE TABLE audit.changes ()")
		newService(t, db, "audit,a").wired().serve("e1")
		requireOrders(t, db, "a", "e1")

		b := newService(t, db, "b").wired()
		b.requireRefusal(b.start())
	})

	afterEachRecord(t, "in a test whose predecessor has dropped its schema", "a", func(t *testing.T, db *testdb.DB) {
		renameOwner(t, db)
		db.Exec(t, "DROP SCHEMA a CASCADE")
		newService(t, db, "b").wired().serve("e1")
		requireOrders(t, db, "b", "e1")
	})

	withTenants(t, "if one inbox sets its tenants' schemas", func(t *testing.T, db *testdb.DB) {
		db.Exec(t, "CREATE TABLE public.orders (id text)") // the tenants' template

		serveTenant := func(schema, id string) {
			s := newService(t, db, "").wired()
			s.db.SetMaxOpenConns(1) // every statement of the inbox meets the tenant's setting
			s.db.Exec(t, "SET search_path = "+schema)
			s.serve(id)
			requireOrders(t, db, schema, id)
		}

		serveTenant("a", "e1")
		recordWithoutOwner(t, db, "a")
		serveTenant("b", "e2")
		newService(t, db, "").wired().serve()
	})

	withTenants(t, "if a hook has chosen the recorded schema, and the default path has further schemas", func(t *testing.T, db *testdb.DB) {
		db.Exec(t, "CREATE SCHEMA extensions")

		newService(t, db, "a").wired().serve()
		recordWithoutOwner(t, db, "a")
		newService(t, db, "public,extensions").wired().serve()
	})

	withTenants(t, "with a role that lacks the upkeep's grants", func(t *testing.T, db *testdb.DB) {
		role := asNewRole(t, db)
		newService(t, role, "a").wired().serve("e1")

		db.Exec(t, "GRANT SELECT ON public.inbox_upkeep TO "+db.Schema)
		newService(t, role, "a").wired().serve("e2")
		requireOrders(t, db, "a", "e1", "e2")

		newService(t, db, "a").wired().serve()

		reader := newService(t, role, "b").wired()
		reader.requireRefusal(reader.start())
	})

	withTenants(t, "during an outage, and then owns its consumer", func(t *testing.T, db *testdb.DB) {
		wired, line := db.ThroughWire(t)
		plugIn := line.Unplug()

		a := newService(t, wired, "a").wired()
		require.OK(t, a.start())
		plugIn()
		a.broker.DeliverIDs(t, "e1")

		b := newService(t, db, "b").wired()
		b.requireRefusal(b.start())
	})
}

func TestAHandlerOutsideTheInboxHasNoOwner(t *testing.T) {
	t.Parallel()

	ignore := func(*message.Message) error { return nil }

	wirings := map[string]func(t *testing.T, db *testdb.DB) *service{
		"without the middleware": func(t *testing.T, db *testdb.DB) *service {
			s := newService(t, db, "b")
			s.router.AddConsumerHandler("billing", "orders", s.broker, ignore)
			s.router.AddConsumerHandler("audit", "orders", running.NewBroker(), bill).AddMiddleware(s.ib.Middleware)

			return s
		},
		"in WithoutHandlers": func(t *testing.T, db *testdb.DB) *service {
			s := newService(t, db, "b", inbox.WithoutHandlers("billing"))
			s.router.AddMiddleware(s.ib.Middleware)
			s.router.AddConsumerHandler("billing", "orders", s.broker, ignore)

			return s
		},
		"whose subscriber names another consumer": func(t *testing.T, db *testdb.DB) *service {
			s := newService(t, db, "b")
			sub, err := s.ib.Subscriber("billing of b", s.broker)
			require.OK(t, err)
			s.router.AddConsumerHandler("billing", "orders", sub, ignore).AddMiddleware(s.ib.Middleware)

			return s
		},
		"under an inbox with its own table": func(t *testing.T, db *testdb.DB) *service {
			s := newService(t, db, "b")
			other := db.New(t)
			s.router.AddPlugin(other.Plugin)
			s.router.AddConsumerHandler("billing", "orders", s.broker, ignore).AddMiddleware(other.Middleware)

			return s
		},
	}

	for sentence, wire := range wirings {
		withTenants(t, sentence, func(t *testing.T, db *testdb.DB) {
			for range 2 { // before and after the other service becomes an owner
				b := wire(t, db)
				b.router.AddPlugin(b.ib.Plugin)
				b.serve("e1")

				newService(t, db, "a").wired().serve()
			}
		})
	}
}

func TestAnotherProgramWithTheSameConsumer(t *testing.T) {
	t.Parallel()

	// start returns a service with a retention, beside an old record that another program keeps for ever.
	start := func(t *testing.T, db *testdb.DB) *service {
		t.Helper()

		newService(t, db, "a").wired().serve("e1")
		db.Exec(t, `UPDATE public.inbox_upkeep SET last_error = REPLACE(last_error, '"program":"', '"program":"old/') WHERE duty = 'consumer billing'`)
		db.Exec(t, "DELETE FROM public.inbox_upkeep WHERE duty NOT LIKE 'consumer %'")
		db.Exec(t, "UPDATE public.inbox SET received_at = received_at - interval '3 hours', processed_at = processed_at - interval '3 hours'")

		return newService(t, db, "a", inbox.WithRetention(time.Hour)).wired()
	}

	const oldRecords = "SELECT count(*) FROM public.inbox WHERE event_id = 'e1'"

	withTenants(t, "does not delete the records that are kept for ever", func(t *testing.T, db *testdb.DB) {
		s := start(t, db)
		running.Run(t, s.router)

		require.Eventually(t, "a purge", func() bool {
			return db.Int(t, "SELECT count(*) FROM public.inbox_upkeep WHERE duty = 'purge' AND succeeded_at IS NOT NULL") == 1
		})
		require.Equal(t, "old records", db.Int(t, oldRecords), 1)
		require.Eventually(t, "the log says why", func() bool {
			return slices.ContainsFunc(s.log.Errors(), func(m watermill.CapturedMessage) bool { return m.Fields["warning"] == "kept-rows" })
		})
	})

	withTenants(t, "applies its retention after its first message", func(t *testing.T, db *testdb.DB) {
		start(t, db).serve("e2")
		db.Exec(t, "DELETE FROM public.inbox_upkeep WHERE duty NOT LIKE 'consumer %'") // the next purge is due

		running.Run(t, newService(t, db, "a", inbox.WithRetention(time.Hour)).wired().router)
		require.Eventually(t, "the purge", func() bool { return db.Int(t, oldRecords) == 0 })
	})
}

// Another service's upkeep knows only the recorded settings, and the consumer may get no message for a long time.
func TestAProgramThatHasMovedRecordsALongerRetentionAtItsStart(t *testing.T) {
	t.Parallel()

	const day = 24 * time.Hour

	for name, c := range map[string]struct {
		mark        string
		deadLetters time.Duration
	}{
		"but no shorter retention":                  {"", 90 * day},
		"and all its settings after it was retired": {`"retired":true,`, 7 * day},
	} {
		withTenants(t, name, func(t *testing.T, db *testdb.DB) {
			recorded := func(setting string) time.Duration {
				return time.Duration(db.Int(t, "SELECT last_error::jsonb->>'"+setting+"' FROM public.inbox_upkeep WHERE duty = 'consumer billing'"))
			}

			newService(t, db, "a", inbox.WithRetention(day), inbox.WithDeadLetterRetention(90*day)).wired().serve("e1")
			db.Exec(t, `UPDATE public.inbox_upkeep SET last_error = REPLACE(last_error, '"program":"', '`+c.mark+`"program":"old/') WHERE duty = 'consumer billing'`)

			running.Run(t, newService(t, db, "a", inbox.WithRetention(30*day), inbox.WithDeadLetterRetention(7*day)).wired().router)

			require.Eventually(t, "the longer retention", func() bool { return recorded("retention") == 30*day })
			require.Equal(t, "the retention of dead letters", recorded("dead_letter_retention"), c.deadLetters)
		})
	}
}
