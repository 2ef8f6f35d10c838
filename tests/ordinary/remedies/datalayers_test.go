package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestDataLayers(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "giving a repository ib.DB",
		sections: []string{"docs/data-layers.md#repositories", "docs/data-layers.md#what-a-handler-may-do"},
		run:      layersRepository,
		problem:  "8 effects, 8 repeated, 0 poisoned",
		want:     allOnce,
	}, {
		name:     "COPY through inbox.Raw",
		sections: []string{"docs/data-layers.md#repositories"},
		engines:  []testdb.Engine{testdb.PGX},
		run:      layersRaw,
		problem:  "8 effects, 8 repeated, 0 poisoned",
		want:     allOnce,
	}, {
		name:     "a repository on pgx",
		sections: []string{"docs/data-layers.md#pgx"},
		engines:  []testdb.Engine{testdb.PGX},
		run:      layersPgx,
		problem:  "8 effects, 8 repeated, 0 poisoned",
		want:     allOnce,
	}, {
		name:     "publishing with watermill-sql",
		sections: []string{"docs/data-layers.md#set-up"},
		engines:  []testdb.Engine{testdb.PQ, testdb.MySQL},
		run:      layersSQLPublisher,
		problem:  "one invoice each: false",
		want:     "one invoice each: true",
	}, {
		name:     "recording failed attempts",
		sections: []string{"docs/data-layers.md#statements-on-the-pool"},
		engines:  []testdb.Engine{testdb.SQLite, testdb.PQ, testdb.MySQL},
		run:      layersAudit,
		problem:  allOnce + ", 0 recorded",
		want:     allOnce + ", 4 recorded",
	}, {
		name:     "sizing the pool",
		sections: []string{"docs/data-layers.md#connections"},
		run:      layersPoolSize,
		problem:  "0 effects, 0 repeated, 8 poisoned",
		want:     allOnce,
	}, {
		name:     "a row lock instead of a mutex",
		sections: []string{"docs/data-layers.md#deadlocks-outside-the-database", "docs/data-layers.md#deadlocks"},
		run:      func(_ *testing.T, s *shop) string { return layersRowLock(s.t, s) },
		want:     "[8 8]",
	}, {
		name:     "raising the isolation level",
		sections: []string{"docs/data-layers.md#set-an-isolation-level"},
		run:      layersIsolation,
		problem:  "0 effects, 0 repeated, 8 poisoned",
		want:     allOnce,
	}, {
		name:     "a time limit for a slow handler",
		sections: []string{"docs/data-layers.md#deadlocks-outside-the-database", "docs/data-layers.md#idle-transactions"},
		run:      layersSlowHandler,
		problem:  "interrupted: true",
		want:     "interrupted: false",
	}, {
		name:     "a time limit for a deadlock with a mutex",
		sections: []string{"docs/data-layers.md#deadlocks-outside-the-database"},
		engines:  testdb.Servers,
		run:      layersMutexDeadlock,
		want:     "balances [10 10], 1 poisoned",
	}})
}

// runLayersDay runs a day with a handler, and returns its summary.
func (s *shop) runLayersDay(handle func(ctx context.Context, order string) error) string {
	s.t.Helper()

	return s.runDay(func(msg *message.Message) error { return handle(msg.Context(), string(msg.Payload)) })
}

// createLayersAccounts returns the name of a new table with the accounts 1 and 2.
func (s *shop) createLayersAccounts() string {
	s.t.Helper()

	table := s.db.Table("accounts")
	s.db.Exec(s.t, "CREATE TABLE "+table+" (id int PRIMARY KEY, balance int, version int DEFAULT 0)")
	s.db.Exec(s.t, "INSERT INTO "+table+" (id, balance) VALUES (1, 0), (2, 0)")

	return table
}

// inLayersTx runs fn in a repository's own transaction.
func (s *shop) inLayersTx(ctx context.Context, opts *sql.TxOptions, fn func(tx *sql.Tx) error) error {
	tx, err := s.repo.BeginTx(ctx, opts)
	if err != nil {
		return err
	}

	if err := fn(tx); err != nil {
		return errors.Join(err, tx.Rollback())
	}

	return tx.Commit()
}

func layersRepository(_ *testing.T, s *shop) string {
	s.open()

	repo := s.pool.DB
	if s.follows {
		repo = s.repo
	}

	return s.runLayersDay(func(ctx context.Context, _ string) error {
		event, _ := inbox.EventFromContext(ctx)

		return s.pool.WriteEffect(ctx, repo, event.ID)
	})
}

func layersRaw(_ *testing.T, s *shop) string {
	s.open()

	return s.runLayersDay(func(ctx context.Context, order string) error {
		write := func(driverConn any) error {
			conn := driverConn.(*stdlib.Conn).Conn()
			if s.follows && conn.PgConn().TxStatus() != 'T' {
				return sql.ErrTxDone
			}

			rows := pgx.CopyFromRows([][]any{{order}})
			_, err := conn.CopyFrom(ctx, pgx.Identifier{s.db.Schema, "effects"}, []string{"event"}, rows)

			return err
		}

		if s.follows {
			return inbox.Raw(ctx, write)
		}

		conn, err := s.pool.Conn(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()

		return conn.Raw(write)
	})
}

func layersPgx(t *testing.T, s *shop) string {
	t.Helper()

	pool, err := pgxpool.New(t.Context(), s.pool.DSN)
	require.OK(t, err)
	t.Cleanup(pool.Close)

	ib, joined, err := pgxinbox.New(pool, inbox.WithTable(s.db.Inbox()), inbox.WithLogger(s.log))
	require.OK(t, err)
	require.OK(t, ib.Migrate(t.Context()))
	s.wire(ib)

	exec := pool.Exec
	if s.follows {
		exec = joined.Exec
	}

	return s.runLayersDay(func(ctx context.Context, order string) error {
		_, err := exec(ctx, s.db.InsertEffect(), order)

		return err
	})
}

func layersSQLPublisher(t *testing.T, s *shop) string {
	t.Helper()

	s.open()

	var schema wsql.SchemaAdapter = wsql.DefaultPostgreSQLSchema{GenerateMessagesTableName: s.db.Table}
	if s.db.Engine == testdb.MySQL {
		schema = wsql.DefaultMySQLSchema{GenerateMessagesTableName: s.db.Table}
	}

	queries, err := schema.SchemaInitializingQueries(wsql.SchemaInitializingQueriesParams{Topic: "invoices"})
	require.OK(t, err)

	for _, query := range queries {
		s.db.Exec(t, query.Query, query.Args...)
	}

	config := wsql.PublisherConfig{SchemaAdapter: schema}
	publisher, err := wsql.NewPublisher(wsql.BeginnerFromStdSQL(s.repo), config, nil)
	require.OK(t, err)

	s.runLayersDay(func(ctx context.Context, order string) error {
		invoice := message.NewMessage(watermill.NewUUID(), []byte(order))
		if s.follows {
			invoice.SetContext(ctx)
		}

		return publisher.Publish("invoices", invoice)
	})

	return fmt.Sprint("one invoice each: ", s.db.Count(t, "invoices") == orders)
}

func layersAudit(t *testing.T, s *shop) string {
	t.Helper()

	accounts := s.createLayersAccounts()
	audit := s.db.Table("audit")

	parent := accounts
	if s.db.Engine == testdb.SQLite {
		parent = "accounts"
	}

	s.db.Exec(t, "CREATE TABLE "+audit+" (event text, account int, FOREIGN KEY (account) REFERENCES "+parent+" (id))")
	insert := s.db.Bind("INSERT INTO " + audit + " VALUES ($1, 1)")

	record := func(next message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			outputs, err := next(msg)
			if err == nil {
				return outputs, nil
			}

			_, auditErr := s.pool.ExecContext(msg.Context(), insert, string(msg.Payload))

			return nil, errors.Join(err, auditErr)
		}
	}

	if !s.follows {
		s.pool.SetDuration(t, "Bypass", 10*time.Millisecond)
	}

	s.open()

	if s.follows {
		s.middlewares = []message.HandlerMiddleware{s.poisonQueue, s.retry, record, s.ib.Middleware, s.timeout}
	}

	summary := s.runLayersDay(func(ctx context.Context, order string) error {
		if _, err := s.repo.ExecContext(ctx, "UPDATE "+accounts+" SET balance = balance + 1"); err != nil {
			return err
		}

		if !s.follows {
			_, _ = s.repo.ExecContext(inbox.WithoutTx(ctx), insert, order) // the missing rows show the failure
		}

		return s.write(ctx, order)
	})

	// The outage may prevent the records of the second wave.
	recorded := s.db.Int(t, "SELECT count(DISTINCT event) FROM "+audit+" WHERE event < '4'")

	return fmt.Sprintf("%s, %d recorded", summary, recorded)
}

func layersPoolSize(t *testing.T, s *shop) string {
	t.Helper()

	s.pool.SetMaxOpenConns(2*wave + 1)

	if !s.follows {
		s.pool.SetMaxOpenConns(1)
		s.pool.SetDuration(t, "Bypass", 5*time.Millisecond)
	}

	s.open()

	return s.runLayersDay(func(ctx context.Context, order string) error {
		if err := s.repo.QueryRowContext(inbox.WithoutTx(ctx), "SELECT 1").Scan(new(int)); err != nil {
			return err
		}

		return s.write(ctx, order)
	})
}

func layersRowLock(t *testing.T, s *shop, opts ...inbox.Option) string {
	t.Helper()

	accounts := s.createLayersAccounts()

	// The second deposit reads after a write, which MySQL runs at SERIALIZABLE.
	if s.db.Engine == testdb.MySQL && len(opts) == 0 {
		s.expected = []string{"serializable-handler"}
	}

	s.open(opts...)

	deposit := func(ctx context.Context, account int) error {
		return s.inLayersTx(ctx, nil, func(tx *sql.Tx) error {
			row := fmt.Sprint(" WHERE id = ", account)
			if _, err := tx.ExecContext(ctx, "UPDATE "+accounts+" SET balance = balance"+row); err != nil {
				return err
			}

			var balance int
			if err := tx.QueryRowContext(ctx, "SELECT balance FROM "+accounts+row).Scan(&balance); err != nil {
				return err
			}

			_, err := tx.ExecContext(ctx, fmt.Sprintf("UPDATE %s SET balance = %d%s", accounts, balance+1, row))

			return err
		})
	}

	s.runLayersDay(func(ctx context.Context, _ string) error {
		if err := deposit(ctx, 1); err != nil {
			return err
		}

		return deposit(ctx, 2)
	})

	return fmt.Sprint(s.db.Lines(t, "SELECT balance FROM "+accounts))
}

func layersIsolation(_ *testing.T, s *shop) string {
	strict := &sql.TxOptions{Isolation: sql.LevelSerializable}
	s.open(s.ifFollowing(inbox.WithConsumerTxOptions("billing", strict))...)

	return s.runLayersDay(func(ctx context.Context, order string) error {
		return s.inLayersTx(ctx, strict, func(tx *sql.Tx) error { return s.pool.WriteEffect(ctx, tx, order) })
	})
}

// layersMutexDeadlock has no Retry, so that the failed attempt shows as a poisoned message.
func layersMutexDeadlock(t *testing.T, s *shop) string {
	t.Helper()

	accounts := s.createLayersAccounts()
	s.pool.SetDuration(t, "ProbeTimeout", require.Patience) // a busy machine is no silent server
	s.open(inbox.WithTxTimeout(2 * time.Second))
	s.middlewares = []message.HandlerMiddleware{inbox.FailuresOnly(s.poisonQueue), s.ib.Middleware}

	var (
		mu         sync.Mutex
		requestErr error
	)

	s.startCalm(func(msg *message.Message) error {
		if _, err := s.repo.ExecContext(msg.Context(), "UPDATE "+accounts+" SET balance = balance + 1"); err != nil {
			return err
		}

		mu.Lock() // for the web request

		go func() {
			defer mu.Unlock()

			_, requestErr = s.db.ExecContext(t.Context(), "UPDATE "+accounts+" SET balance = balance + 10")
		}()

		mu.Lock()
		defer mu.Unlock()

		return requestErr
	})
	s.deliver(newOrder(0))

	return fmt.Sprintf("balances %v, %d poisoned", s.db.Lines(t, "SELECT balance FROM "+accounts), s.broker.Distinct("poison"))
}

func layersSlowHandler(t *testing.T, s *shop) string {
	t.Helper()

	const idle = 300 * time.Millisecond

	accounts := s.createLayersAccounts()
	s.pool.SetDuration(t, "Idle", idle)

	if s.follows {
		s.open(inbox.WithTxTimeout(require.Patience))
	} else {
		s.openWithoutTxTimeout()
	}

	var (
		slowCall    sync.Once
		interrupted atomic.Bool
	)

	s.runLayersDay(func(ctx context.Context, order string) error {
		tx, _ := inbox.TxFromContext(ctx)
		if _, err := tx.ExecContext(ctx, "UPDATE "+accounts+" SET balance = balance + 1"); err != nil {
			return err
		}

		slowCall.Do(func() {
			<-time.After(3 * idle)

			_, err := tx.ExecContext(ctx, "SELECT 1")
			interrupted.Store(err != nil)
		})

		return s.pool.WriteEffect(ctx, tx, order)
	})

	return fmt.Sprint("interrupted: ", interrupted.Load())
}
