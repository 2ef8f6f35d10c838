package poisoning_test

import (
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// serverTimeout is a DSN's parameter with which the server ends a statement.
type serverTimeout struct {
	engines   []testdb.Engine
	parameter string
}

var (
	statementTimeout = serverTimeout{testdb.Postgres, "statement_timeout=1000"}
	maxStatementTime = serverTimeout{testdb.OnlyMariaDB(), "max_statement_time=1"}
)

func (l serverTimeout) newShop(t *testing.T, db *testdb.DB, opts ...inbox.Option) *fixture.Shop {
	t.Helper()
	db.New(t) // migrates without the limit

	return fixture.NewShop(t, testdb.Reopen(t, db.Engine, db.DSN+"&"+l.parameter, db.Schema), opts...)
}

func TestADuplicateThatMeetsAServersTimeoutIsNotPoisoned(t *testing.T) {
	t.Parallel()

	for _, limit := range []serverTimeout{
		{testdb.Postgres, "lock_timeout=200"}, {[]testdb.Engine{testdb.MySQL}, "innodb_lock_wait_timeout=1"}, statementTimeout, maxStatementTime,
	} {
		for mode, size := range map[string]int{"alone": 1, "with batches": 8} {
			testdb.ForEach(t, limit.engines, limit.parameter+" "+mode, func(t *testing.T, db *testdb.DB) {
				holder, waiter := fixture.NewShop(t, db), limit.newShop(t, db, inbox.WithBatching(size))
				orders, duplicates, duplicate := running.NewBroker(), running.NewBroker(), message.NewMessage("order", nil)

				waiter.Start(t, duplicates, "orders", func(msg *message.Message) error { return waiter.Write(msg.Context(), msg.UUID) })
				holder.Start(t, orders, "orders", func(msg *message.Message) error {
					duplicates <- duplicate

					select {
					case <-duplicate.Acked():
						t.Error("the duplicate was acked before its event had committed")
					case <-duplicate.Nacked():
					}

					return holder.Write(msg.Context(), msg.UUID)
				})
				orders.DeliverIDs(t, "order")
				duplicates.DeliverIDs(t, "order")

				require.Equal(t, "poisoned", running.UUIDs(waiter.Poisoned()), nil)
				db.RequireOnce(t, "order")
			})
		}
	}
}

func TestAHandlersOwnSlowStatementIsPoisoned(t *testing.T) {
	t.Parallel()

	for slow, limit := range map[string]serverTimeout{"SELECT pg_sleep(30)": statementTimeout, "SELECT sleep(30)": maxStatementTime} {
		testdb.ForEach(t, limit.engines, limit.parameter, func(t *testing.T, db *testdb.DB) {
			var calls atomic.Int32

			s, orders := limit.newShop(t, db), running.NewBroker()
			s.Start(t, orders, "orders", func(msg *message.Message) error {
				calls.Add(1)

				return s.Inbox.DB().QueryRowContext(msg.Context(), slow).Scan(new(string))
			})
			orders.DeliverIDs(t, "order")

			require.Eventually(t, "the order is poisoned", func() bool { return len(s.Poisoned()) == 1 })
			require.Equal(t, "calls", calls.Load(), 2)
		})
	}
}
