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

	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jmoiron/sqlx"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestTheHandlersTransaction(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "replacing watermill-sql's transaction",
		sections: []string{"docs/wiring.md#a-transaction-around-the-handler"},
		engines:  []testdb.Engine{testdb.MySQL, testdb.PQ},
		run:      chargeBehindWatermillSQL,
		problem:  "0 effects, 0 repeated, 8 poisoned",
		want:     allOnce,
	}, {
		name:     "sending no COMMIT statement",
		sections: []string{"docs/data-layers.md#what-a-handler-may-do"},
		engines:  []testdb.Engine{testdb.PQ}, // MySQL repeats the committed part instead
		run:      commitHalfway,
		problem:  "8 effects, 0 repeated, 0 poisoned",
		want:     "16 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "wrapping the driver's error",
		sections: []string{"docs/data-layers.md#deadlocks"},
		run:      wrapAConflict,
		problem:  "Retry saw the conflict: true",
		want:     "Retry saw the conflict: false",
	}, {
		name:     "opening sqlx on ib.DB",
		sections: []string{"docs/data-layers.md#set-up"},
		run:      chargeWithSqlx,
		problem:  "8 effects, 8 repeated, 0 poisoned",
		want:     allOnce,
	}})
}

func chargeWithSqlx(_ *testing.T, s *shop) string {
	s.open()

	drivers := map[testdb.Engine]string{testdb.PQ: "postgres", testdb.MySQL: "mysql", testdb.SQLite: "sqlite"}

	repo := sqlx.NewDb(s.pool.DB, drivers[s.db.Engine])
	if s.follows {
		repo.DB = s.ib.DB()
	}

	insert := "INSERT INTO " + s.db.Table("effects") + " (event) VALUES (:order)"

	return s.runLayersDay(func(ctx context.Context, order string) error {
		_, err := repo.NamedExecContext(ctx, insert, map[string]any{"order": order})

		return err
	})
}

// chargeBehindWatermillSQL loses the subscriber's transaction once for each order, just before the ack.
func chargeBehindWatermillSQL(t *testing.T, s *shop) string {
	var lost, redelivered sync.Map

	subscriber := ordersInWatermillSQL(t, s.db)

	s.open()
	s.router.AddMiddleware(func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			tx, _ := wsql.TxFromContext(msg.Context())

			if _, err := h(msg); err != nil {
				return nil, err
			}

			_, again := lost.LoadOrStore(msg.UUID, true)
			if !again {
				return nil, tx.Rollback()
			}

			redelivered.Store(msg.UUID, true)

			return nil, nil
		}
	})
	s.router.AddConsumerHandler("billing", "orders", subscriber, s.troubled(func(msg *message.Message) error {
		if s.follows {
			return s.charge(msg)
		}

		tx, _ := wsql.TxFromContext(msg.Context())
		_, err := tx.ExecContext(msg.Context(), s.db.InsertEffect(), string(msg.Payload))

		return err
	}))
	s.run()
	require.Eventually(t, "the redeliveries", func() bool { return guideLen(&redelivered) == orders })

	return s.summary()
}

// ordersInWatermillSQL publishes a day's orders, and returns a subscriber that uses a transaction for each order.
func ordersInWatermillSQL(t *testing.T, db *testdb.DB) message.Subscriber {
	t.Helper()

	offsets := func(string) string { return db.Table("offsets") }
	config := wsql.SubscriberConfig{
		SchemaAdapter:  wsql.DefaultPostgreSQLSchema{GenerateMessagesTableName: db.Table, SubscribeBatchSize: 1},
		OffsetsAdapter: wsql.DefaultPostgreSQLOffsetsAdapter{GenerateMessagesOffsetsTableName: offsets},
		PollInterval:   20 * time.Millisecond,
		RetryInterval:  20 * time.Millisecond,
	}

	if db.Engine == testdb.MySQL {
		config.SchemaAdapter = wsql.DefaultMySQLSchema{GenerateMessagesTableName: db.Table, SubscribeBatchSize: 1}
		config.OffsetsAdapter = wsql.DefaultMySQLOffsetsAdapter{GenerateMessagesOffsetsTableName: offsets}
	}

	pool := wsql.BeginnerFromStdSQL(db.DB)
	subscriber, err := wsql.NewSubscriber(pool, config, nil)
	running.CloseLater(t, subscriber, err)
	require.OK(t, subscriber.SubscribeInitialize("orders"))

	publisher, err := wsql.NewPublisher(pool, wsql.PublisherConfig{SchemaAdapter: config.SchemaAdapter}, nil)
	require.OK(t, err)

	for number := range orders {
		require.OK(t, publisher.Publish("orders", newOrder(number)))
	}

	return subscriber
}

// commitHalfway has a handler that commits a charge, and fails once before it writes the invoice.
func commitHalfway(_ *testing.T, s *shop) string {
	s.open()

	return s.runDay(func(msg *message.Message) error {
		ctx := msg.Context()
		charge := func(tx *sql.Tx) error { return s.pool.WriteEffect(ctx, tx, string(msg.Payload)) }

		if err := s.inLayersTx(ctx, nil, charge); err != nil {
			return err
		}

		if !s.follows {
			tx, _ := inbox.TxFromContext(ctx)
			if _, err := tx.ExecContext(ctx, "COMMIT"); err != nil {
				return err
			}
		}

		if err := s.failOnce(msg); err != nil {
			return err
		}

		return s.write(ctx, "invoice "+string(msg.Payload))
	})
}

func wrapAConflict(t *testing.T, s *shop) string {
	var provoked, seen atomic.Bool

	errLedger := errors.New("cannot update the ledger")
	provoke := newConflictProvoker(t, s.db)

	s.open()
	guideInsert(s, func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			outputs, err := h(msg)
			if errors.Is(err, errLedger) {
				seen.Store(true)
			}

			return outputs, err
		}
	}, true)

	summary := s.runLayersDay(func(ctx context.Context, order string) error {
		tx, _ := inbox.TxFromContext(ctx)

		again := provoked.Swap(true)
		if again {
			return s.pool.WriteEffect(ctx, tx, order)
		}

		err := provoke(ctx, tx)
		if s.follows {
			return fmt.Errorf("%w: %w", errLedger, err)
		}

		return fmt.Errorf("%w: %s", errLedger, err.Error())
	})
	require.Equal(t, "the day", summary, allOnce)

	return fmt.Sprint("Retry saw the conflict: ", seen.Load())
}

// newConflictProvoker returns a function that makes the database report a conflict without waiting.
func newConflictProvoker(t *testing.T, db *testdb.DB) func(context.Context, *sql.Tx) error {
	t.Helper()

	if db.Engine == testdb.SQLite {
		rival := testdb.Reopen(t, db.Engine, db.DSN, db.Schema)
		rival.SetMaxOpenConns(1)
		rival.Exec(t, "PRAGMA busy_timeout = 0")

		return func(context.Context, *sql.Tx) error { return rival.WriteEffect(t.Context(), rival.DB, "rival") }
	}

	raise := "DO 'BEGIN RAISE deadlock_detected; END'"
	if db.Engine == testdb.MySQL {
		raise = "SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213"
	}

	return func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, raise)

		return err
	}
}
