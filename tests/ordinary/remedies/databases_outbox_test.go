package remedies_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	watermillsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestTheOrderOfAnOutbox(t *testing.T) {
	t.Parallel()

	postgres := []testdb.Engine{testdb.PQ}

	follow(t, []remedy{{
		name:     "adding the trigger",
		sections: []string{"docs/watermill-sql.md#the-order-of-an-outbox"},
		engines:  postgres,
		run: func(t *testing.T, s *shop) string {
			return outboxRace{lacksTrigger: !s.follows}.run(t, s)
		},
		problem: "[2 1]",
		want:    "[1 2]",
	}, {
		name:     "adding the trigger at SERIALIZABLE",
		sections: []string{"docs/outputs.md#publish-from-a-web-request"},
		engines:  postgres,
		run:      outboxRace{level: sql.LevelSerializable}.run,
		want:     "[1 2]",
	}, {
		name:     "publishing after the lock",
		sections: []string{"docs/watermill-sql.md#the-order-of-an-outbox"},
		engines:  postgres,
		run: func(t *testing.T, s *shop) string {
			return outboxRace{publishesFirst: !s.follows}.run(t, s)
		},
		problem: "[2 1]",
		want:    "[1 2]",
	}, {
		name:     "updating the row at REPEATABLE READ",
		sections: []string{"docs/watermill-sql.md#the-order-of-an-outbox"},
		engines:  postgres,
		run: func(t *testing.T, s *shop) string {
			return outboxRace{level: sql.LevelRepeatableRead, onlyLocks: !s.follows}.run(t, s)
		},
		problem: "[2 1]",
		want:    "[1 2]",
	}})
}

// outboxRace has a web request that commits version 1 between a handler's claim and its lock.
type outboxRace struct {
	level                                   sql.IsolationLevel
	lacksTrigger, publishesFirst, onlyLocks bool
}

func (r outboxRace) run(t *testing.T, s *shop) string {
	createVersions(t, s)
	s.open(inbox.WithTxOptions(&sql.TxOptions{Isolation: r.level}))

	outbox := startSQLOutbox(t, s)
	if !r.lacksTrigger {
		addOrderTrigger(t, s)
	}

	statement := "UPDATE " + s.db.Table("accounts") + " SET version = version + 1 WHERE id = 0"
	if r.onlyLocks {
		statement = "SELECT 1 FROM " + s.db.Table("accounts") + " WHERE id = 0 FOR UPDATE"
	}

	change := func(ctx context.Context, version int, beforeLock func() error) error {
		return s.inLayersTx(ctx, nil, func(tx *sql.Tx) error {
			publish := func() error { return publishVersion(ctx, tx, outbox.publisher, "0", version) }
			lock := func() error {
				_, err := tx.ExecContext(ctx, statement)

				return err
			}

			steps := []func() error{beforeLock, lock, publish}
			if r.publishesFirst {
				steps = []func() error{publish, beforeLock, lock}
			}

			for _, step := range steps {
				if err := step(); err != nil {
					return err
				}
			}

			return nil
		})
	}

	request := sync.OnceValue(func() error {
		return <-running.Go(func() error { return change(t.Context(), 1, func() error { return nil }) })
	})
	s.startCalm(func(msg *message.Message) error {
		return change(msg.Context(), 2, request)
	})
	s.deliver(newOrder(0))

	return fmt.Sprint(awaitVersions(t, s, "0", 2))
}

// Handlers race for two rows and roll back once each, while a subscriber reads close behind them.
func TestTheOutboxsTriggerKeepsTheOrderAndSkipsNothing(t *testing.T) {
	t.Parallel()

	const waves = 5

	for _, level := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable} {
		testdb.ForEach(t, []testdb.Engine{testdb.PQ}, level.String(), func(t *testing.T, db *testdb.DB) {
			s := newShop(t, db, true)
			createVersions(t, s)
			s.open(inbox.WithTxOptions(&sql.TxOptions{Isolation: level}))
			s.middlewares = []message.HandlerMiddleware{s.ib.Middleware} // conflicts are redelivered without a limit

			outbox := startSQLOutbox(t, s)
			addOrderTrigger(t, s)
			db.Exec(t, "ALTER TABLE "+db.Table("outbox")+" ADD writer xid8 DEFAULT pg_current_xact_id()")
			readOutboxEagerly(t, s, outbox)

			s.startCalm(func(msg *message.Message) error {
				tx, _ := inbox.TxFromContext(msg.Context())
				account := msg.Metadata.Get("account")

				version, err := raiseVersion(msg.Context(), s, tx, account)
				if err != nil {
					return err
				}

				if err := publishVersion(msg.Context(), tx, outbox.publisher, account, version); err != nil {
					return err
				}

				return s.failOnce(msg)
			})

			for range waves {
				s.deliver(newOrders(orders)...)
			}

			// Another test's open transaction can keep the subscriber too far behind to skip a row. So also check the
			// reason why it cannot: it reads only below the ids of all open transactions.
			lowered := db.Int(t, "SELECT count(*) FROM "+db.Table("outbox")+" WHERE transaction_id < writer")
			require.Equal(t, "rows below their writer's id", lowered, 0)
			require.Eventually(t, "every row is read", func() bool { return s.broker.Distinct("read") == waves*orders })

			for account := range 2 {
				versions := awaitVersions(t, s, strconv.Itoa(account), waves*orders/2)
				require.Equal(t, "the versions", versions, slices.Sorted(slices.Values(versions)))
			}
		})
	}
}

// readOutboxEagerly copies the outbox's rows to the topic "read". The forwarder polls too rarely to meet open writers.
func readOutboxEagerly(t *testing.T, s *shop, o sqlOutbox) {
	t.Helper()

	table, err := watermillsql.NewSubscriber(watermillsql.BeginnerFromStdSQL(s.db.DB), watermillsql.SubscriberConfig{
		SchemaAdapter: o.schema, OffsetsAdapter: o.offsets, ConsumerGroup: "eager", PollInterval: 2 * time.Millisecond,
	}, o.logger)
	require.OK(t, err)

	rows, err := table.Subscribe(t.Context(), "outbox")
	require.OK(t, err)

	var reader sync.WaitGroup

	reader.Go(func() {
		for msg := range rows {
			_ = s.broker.Publish("read", msg) // this broker rejects nothing
			msg.Ack()
		}
	})
	t.Cleanup(func() {
		require.OK(t, table.Close())
		reader.Wait()
	})
}

// addOrderTrigger runs the manual's SQL on the table of startSQLOutbox.
func addOrderTrigger(t *testing.T, s *shop) {
	t.Helper()

	inSchema := strings.NewReplacer("watermill_outbox", s.db.Table("outbox"), "keep_order()", s.db.Table("keep_order")+"()")
	s.db.Exec(t, inSchema.Replace(outboxSQLOf(t, "The order of an outbox")))
}

// outboxSQLOf returns the first SQL under a heading of docs/watermill-sql.md.
func outboxSQLOf(t *testing.T, heading string) string {
	t.Helper()

	page, err := os.ReadFile("../../../docs/watermill-sql.md")
	require.OK(t, err)

	_, section, _ := strings.Cut(string(page), "# "+heading+"\n")
	_, code, _ := strings.Cut(section, "```sql\n")
	code, _, _ = strings.Cut(code, "```")

	return code
}
