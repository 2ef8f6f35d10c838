//go:build linux && !sharedservers

package conformance_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestClaimCost(t *testing.T) {
	t.Parallel()

	const freshCosts = "a fresh event costs one INSERT and no UPDATE, and one more INSERT with outputs"

	testdb.ForEach(t, sqliteOnly, freshCosts, func(t *testing.T, db *testdb.DB) {
		db, spy := spied(t, db)
		testFreshCost(t, db, func() []string { return withoutReads(spy.take()) })
	})

	// A spy would hide the driver from the inbox, which knows what it can expect of a driver. Other traffic would use
	// up transaction ids.
	testdb.ForEach(t, testdb.Postgres, "on a server without other traffic", func(t *testing.T, db *testdb.DB) {
		db, sent := loggingPostgres(t, db.Engine)

		t.Run(freshCosts, func(t *testing.T) { testFreshCost(t, db, sent) }) //nolint:paralleltest // they share the server
		t.Run("a duplicate assigns no transaction id", func(t *testing.T) {  //nolint:paralleltest // they share the server
			testDuplicateTakesNoXID(t, db)
		})
	})

	for name, add := range map[string]func(s *station, h message.NoPublishHandlerFunc) *message.Handler{
		"consumer handler": func(s *station, h message.NoPublishHandlerFunc) *message.Handler {
			return s.AddConsumerHandler("h", "orders", s.pubsub, h)
		},
		"no-publisher handler": func(s *station, h message.NoPublishHandlerFunc) *message.Handler {
			return s.AddNoPublisherHandler("h", "orders", s.pubsub, h) //nolint:staticcheck // deprecated, and in use
		},
	} {
		testdb.ForEach(t, testdb.All, "a duplicate for a "+name+" costs two statements at most, and writes nothing", func(t *testing.T, db *testdb.DB) {
			db, spy := spied(t, db)
			ib, s, w := db.New(t), newStation(t), newWorker(db)
			add(s, fixture.WithoutOutputs(w.handle)).AddMiddleware(ib.Middleware)
			s.start(t)
			s.publish(t, "orders", delivery("e1"))

			ledger := withStandardQuotes(db.Table("inbox"))

			for range 3 {
				spy.forget()
				s.publish(t, "orders", delivery("e1"))

				// The first statement is the claim, and the second checks whether the row that it found is that of a
				// processed event. After a duplicate, the inbox only sends the second.
				if n := len(spy.queries(ledger)); n < 1 || n > 2 {
					t.Errorf("%d statements on the ledger, want 1 or 2", n)
				}

				for _, query := range spy.queries("inbox_outputs") { // which may hold messages for a publisher
					require.Equal(t, "the outputs are read with the record", strings.Contains(query, ledger), true)
				}
			}

			w.requireRuns(t, 1)
		})
	}

	// Wolverine 2648, camel 24710, spring-integration 3609
	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX, testdb.SQLite}, "a duplicate is told by rows affected and raises no database error", func(t *testing.T, db *testdb.DB) {
		db, spy := spied(t, db)
		ib, w := newInbox(t, db), newWorker(db)

		for range 3 {
			deliverOK(t, ib, w.handle, delivery("e1"))
		}

		w.requireRuns(t, 1)
		spy.requireNoErrors(t)
	})

	testdb.ForEach(t, testdb.Postgres, "a duplicate leaves the connection usable", func(t *testing.T, db *testdb.DB) {
		db.SetMaxOpenConns(1)
		ib, w := newInbox(t, db), newWorker(db)

		for _, id := range []string{"e1", "e1", "e2", "e2"} {
			deliverOK(t, ib, w.handle, delivery(id))
			require.OK(t, db.PingContext(context.Background()))
		}

		db.RequireOnce(t, "e1", "e2")
	})

	testdb.ForEach(t, testdb.Postgres, "handling updates no row, failed or not", func(t *testing.T, db *testdb.DB) {
		db.SetMaxOpenConns(1) // in their own session, a transaction's statistics are exact
		ib, w := newInbox(t, db), newWorker(db)
		failure := failing(db, errors.New("failed"))

		for range 3 {
			deliverOK(t, ib, w.handle, delivery("e1"))

			_, _ = deliver(ib, failure.handle, delivery("e2"))
		}

		require.Equal(t, "updates and deletes", db.Int(t, `SELECT coalesce(sum(n_tup_upd + n_tup_del), 0)
			+ coalesce((SELECT sum(n_tup_upd + n_tup_del) FROM pg_stat_xact_user_tables WHERE schemaname = $1), 0)
			FROM pg_stat_user_tables WHERE schemaname = $1`, db.Schema), 0)
		db.RequireOnce(t, "e1", "e2")
	})
}
