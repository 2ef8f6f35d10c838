package remedies_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestWhatIsNoOutage(t *testing.T) {
	t.Parallel()

	followInBothWirings(t, []remedy{{
		name:     "stopping the services before a copy",
		sections: []string{"docs/databases.md#database-outages"},
		engines:  testdb.ExceptPgdriver(testdb.PQ),
		run:      copyAFrozenDatabase,
		problem:  "the copy has 1 of 2 acked orders",
		want:     "the copy has 1 of 1 acked orders",
	}})

	follow(t, []remedy{{
		name:     "a lost connection to the broker",
		sections: []string{"README.md#guarantees"},
		run: func(_ *testing.T, s *shop) string {
			return loseAConnection(s, func(ctx context.Context, cancelDelivery func()) {
				cancelDelivery()
				<-ctx.Done()
			})
		},
		want: "nacked, 0 effects, 0 repeated, 0 poisoned",
	}, {
		name:    "a session that a healthy database ends",
		engines: []testdb.Engine{testdb.PQ, testdb.MySQL},
		run: func(_ *testing.T, s *shop) string {
			return loseAConnection(s, func(ctx context.Context, _ func()) { s.endSession(ctx) })
		},
		want: "acked, 0 effects, 0 repeated, 1 poisoned",
	}})
}

// copyAFrozenDatabase offers an order before the copy, and another order afterwards.
func copyAFrozenDatabase(t *testing.T, server *shop) string {
	db := server.db.OpenApart(t)
	db.EffectsTable(t)

	s := newShop(t, db, server.follows)
	s.isOrdinary = server.isOrdinary
	s.open()
	stop := s.startCalm(s.charge)
	s.deliver(newOrder(0))

	alter := "ALTER DATABASE " + server.db.Schema
	server.db.Exec(t, alter+" SET default_transaction_read_only = on")

	defer server.db.Exec(t, alter+" RESET ALL")

	s.pool.SetMaxIdleConns(0) // only new sessions get the setting
	require.Eventually(t, "a request is refused", func() bool {
		_, err := s.repo.ExecContext(t.Context(), "DELETE FROM "+db.Table("effects")+" WHERE false")

		return err != nil
	})

	if s.follows {
		stop()
	}

	copied := db.Count(t, "effects")

	if !s.router.IsClosed() { // otherwise the order waits at the broker
		s.deliver(newOrder(1))
		stop()
	}

	return fmt.Sprintf("the copy has %d of %d acked orders", copied, db.Count(t, "effects"))
}

// loseAConnection calls lose before the handler's write, behind a poison queue without Retry.
func loseAConnection(s *shop, lose func(ctx context.Context, cancelDelivery func())) string {
	delivery, cancel := context.WithCancel(s.t.Context())
	defer cancel()

	s.openImpatiently()
	s.middlewares = []message.HandlerMiddleware{inbox.FailuresOnly(s.poisonQueue), s.ib.Middleware}
	s.startCalm(func(msg *message.Message) error {
		lose(msg.Context(), cancel)

		return s.charge(msg)
	})

	answer := answerTo(s.send(delivery, newOrder(0)))

	return answer + ", " + s.summary()
}

// endSession has the server end the session of a handler's transaction.
func (s *shop) endSession(ctx context.Context) {
	find, end := "SELECT pg_backend_pid()", "SELECT pg_terminate_backend(%d)"
	if s.db.Engine == testdb.MySQL {
		find, end = "SELECT CONNECTION_ID()", "KILL %d"
	}

	var session int

	require.OK(s.t, s.repo.QueryRowContext(ctx, find).Scan(&session))
	s.db.Exec(s.t, fmt.Sprintf(end, session))
	require.Eventually(s.t, "the end of the session", func() bool { return s.repo.QueryRowContext(ctx, find).Scan(&session) != nil })
}
