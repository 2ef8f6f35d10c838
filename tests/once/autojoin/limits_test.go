package autojoin_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"testing"

	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// This file has the limits of docs/data-layers.md#repositories-without-a-context, with their remedies.

func TestAnotherGoroutineNeedsTheContext(t *testing.T) {
	t.Parallel()

	on(t, testdb.Servers, "or it commits on its own", func(t *testing.T, s *service) {
		seen := -1

		s.fail(t, func(ctx context.Context) error {
			return errors.Join(s.write("the handler's"), running.Concurrently(1, func(int) error {
				return errors.Join(
					s.joined.QueryRow("SELECT count(*) FROM "+s.Table("effects")).Scan(&seen),
					s.writeAndSend("without"),
					s.Write(ctx, "with the context"),
				)
			}))
		})
		require.Equal(t, "the handler's rows that the goroutine sees", seen, 0)
		s.requireOnly(t, "without")
		s.Log.RequireWarnings(t)
	})
}

// workForOthers returns handlers' work on db, whose only effect is a row "shared". It is called for two events.
var workForOthers = map[string]func(s *service, db *sql.DB) (work func() error){
	"a sync.Once": func(s *service, db *sql.DB) func() error {
		return sync.OnceValue(func() error { return errorOf(db.Exec(s.InsertEffect(), "shared")) })
	},
	"a shared buffer": func(s *service, db *sql.DB) func() error {
		buffer := []string{"shared"} // from a web request

		return func() (err error) {
			for ; len(buffer) > 0; buffer = buffer[1:] {
				err = errors.Join(err, errorOf(db.Exec(s.InsertEffect(), buffer[0])))
			}

			return err
		}
	},
	"a record of failures": func(s *service, db *sql.DB) func() error {
		calls := 0

		return func() error {
			if calls++; calls > 1 {
				return nil
			}

			return errorOf(db.Exec(s.InsertEffect(), "shared"))
		}
	},
}

func TestWorkForOthersNeedsThePool(t *testing.T) {
	t.Parallel()

	pools := map[string]struct {
		of   func(s *service) *sql.DB
		rows int
	}{
		"is rolled back on ib.DB()": {func(s *service) *sql.DB { return s.joined }, 0},
		"stays on the pool":         {func(s *service) *sql.DB { return s.DB.DB }, 1},
	}

	for result, pool := range pools {
		for name, newWork := range workForOthers {
			on(t, testdb.Servers, name+" "+result, func(t *testing.T, s *service) {
				work := newWork(s, pool.of(s))

				s.fail(t, func(context.Context) error { return work() })
				require.OK(t, s.handle(func(context.Context) error { return work() }))
				require.Equal(t, "rows", s.Count(t, "effects"), pool.rows)
				s.Log.RequireWarnings(t)
			})
		}

		on(t, testdb.Servers, "a lease "+result+", where others see it at once", func(t *testing.T, s *service) {
			var visible int

			require.OK(t, s.handle(func(context.Context) error {
				return errors.Join(
					errorOf(pool.of(s).Exec(s.InsertEffect(), "lease")),
					s.QueryRow("SELECT count(*) FROM "+s.Table("effects")).Scan(&visible),
				)
			}))
			require.Equal(t, "leases that others see", visible, pool.rows)
		})

		on(t, testdb.Postgres, "the table of AutoInitializeSchema "+result, func(t *testing.T, s *service) {
			schema := wsql.DefaultPostgreSQLSchema{GenerateMessagesTableName: func(string) string { return s.Table("outbox") }}

			publisher, err := wsql.NewPublisher(wsql.BeginnerFromStdSQL(pool.of(s)), wsql.PublisherConfig{SchemaAdapter: schema, AutoInitializeSchema: true}, nil)
			require.OK(t, err)

			t.Cleanup(func() { require.OK(t, publisher.Close()) })

			publish := func(context.Context) error {
				return publisher.Publish("invoices", message.NewMessage("invoice", []byte("{}")))
			}

			s.fail(t, publish)
			require.Equal(t, "the next event finds the table", s.handle(publish) == nil, pool.rows > 0)
		})
	}

	on(t, []testdb.Engine{testdb.SQLite}, "and on SQLite a place outside the handler", func(t *testing.T, s *service) {
		require.OK(t, s.handle(func(ctx context.Context) error {
			inbox.AfterCommit(ctx, func(context.Context) { _ = s.write("after the commit") })

			return nil
		}))
		s.RequireOnce(t, "after the commit")
	})
}

func TestAMutexNoLongerCoversTheWrites(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		locksRow bool
		want     int
	}{"so an update is lost": {false, 1}, "but a row lock does": {true, 2}} {
		on(t, testdb.Postgres, name, func(t *testing.T, s *service) {
			counter := s.Table("counter")
			s.Exec(t, "CREATE TABLE "+counter+" AS SELECT 0 AS n, 0 AS version")

			var mutex sync.Mutex

			add := func(context.Context) (err error) {
				if c.locksRow {
					err = errorOf(s.joined.Exec("UPDATE " + counter + " SET version = version + 1"))
				} else {
					mutex.Lock()
					defer mutex.Unlock()
				}

				var n int

				err = errors.Join(err, s.joined.QueryRow("SELECT n FROM "+counter).Scan(&n))

				return errors.Join(err, errorOf(s.joined.Exec(fmt.Sprint("UPDATE ", counter, " SET n = ", n+1))))
			}

			second := make(chan error, 1)

			require.OK(t, s.handle(func(ctx context.Context) error {
				err := add(ctx)

				go func() { second <- s.handle(add) }()

				s.AwaitLock(t, "%"+counter+"%")

				return err
			}))
			require.OK(t, require.Await(t, "the second event", second))
			require.Equal(t, "the counter", s.Int(t, "SELECT n FROM "+counter), c.want)
		})
	}
}

func TestOnlyTheTransactionJoins(t *testing.T) {
	t.Parallel()

	on(t, []testdb.Engine{testdb.Default()}, "and not the end of the context", func(t *testing.T, s *service) {
		require.OK(t, s.handle(func(ctx context.Context) error {
			ended, cancel := context.WithCancel(ctx)
			cancel()

			if err := s.Write(ended, "with the context"); !errors.Is(err, context.Canceled) {
				return fmt.Errorf("a statement with the ended context: %w", err)
			}

			return s.write("without")
		}))
		s.RequireOnce(t, "without")
	})

	on(t, []testdb.Engine{testdb.Default()}, "so the inbox's functions need the context", func(t *testing.T, s *service) {
		require.OK(t, s.handle(func(context.Context) error {
			_, hasTx := inbox.TxFromContext(context.Background())
			if hasTx || inbox.AfterCommit(context.Background(), func(context.Context) {}) {
				return errors.New("a function has found the transaction")
			}

			return nil
		}))
	})
}
