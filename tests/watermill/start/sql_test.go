package start_test

import (
	"testing"
	"time"

	watermillsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestTheBatchesOfWatermillSQL(t *testing.T) {
	t.Parallel()

	type config = watermillsql.SubscriberConfig

	db := watermillsql.BeginnerFromStdSQL(testdb.Open(t, testdb.Default()).DB) // no subscriber of this test subscribes
	queue := func(size int) config {
		return config{
			SchemaAdapter:  watermillsql.PostgreSQLQueueSchema{SubscribeBatchSize: size},
			OffsetsAdapter: watermillsql.PostgreSQLQueueOffsetsAdapter{},
		}
	}
	subscriber := func(c config) message.Subscriber {
		sub, err := watermillsql.NewSubscriber(db, c, nil)
		require.OK(t, err)

		return sub
	}

	delayedOnPostgres, err := watermillsql.NewDelayedPostgreSQLSubscriber(db, watermillsql.DelayedPostgreSQLSubscriberConfig{})
	require.OK(t, err)

	delayedOnMySQL, err := watermillsql.NewDelayedMySQLSubscriber(db, watermillsql.DelayedMySQLSubscriberConfig{})
	require.OK(t, err)

	for _, refused := range []message.Subscriber{
		subscriber(queue(0)), subscriber(queue(2)), delayedOnPostgres, delayedOnMySQL,
		subscriber(config{SchemaAdapter: &watermillsql.MySQLQueueSchema{}, OffsetsAdapter: &watermillsql.MySQLQueueOffsetsAdapter{}}),
	} {
		requireEachModeRefuses(t, refused, "batched-queue", "set SubscribeBatchSize to 1")
	}

	for _, sound := range []config{
		queue(1),
		{SchemaAdapter: watermillsql.DefaultPostgreSQLSchema{}, OffsetsAdapter: watermillsql.DefaultPostgreSQLOffsetsAdapter{}},
	} {
		_, err = newService(t).Inbox.Subscriber("billing", subscriber(sound))
		require.OK(t, err)
	}

	_, err = newService(t, inbox.WithoutWarnings("batched-queue")).Inbox.Subscriber("billing", delayedOnPostgres)
	require.OK(t, err)
}

// The test follows "A delayed subscriber" in docs/watermill-sql.md.
func TestADelayedSubscriberWithoutBatches(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.MySQL}, "delivers only what is due", func(t *testing.T, db *testdb.DB) {
		pub, sub := delayedPubSub(t, db)
		topic := db.Schema // the queue's table is outside the test's schema

		t.Cleanup(func() { db.Exec(t, "DROP TABLE watermill_"+topic) })

		for id, wait := range map[string]time.Duration{"later": time.Hour, "due 1": -time.Minute, "due 2": -time.Minute} {
			msg := message.NewMessage(id, []byte("{}"))
			delay.Message(msg, delay.For(wait))
			running.Publish(t, pub, topic, msg)
		}

		s := newService(t)
		s.addBilling(topic, sub)
		s.requireStarts(t)

		require.Eventually(t, "the due messages are acked", func() bool {
			return db.Int(t, "SELECT count(*) FROM watermill_"+topic+" WHERE NOT acked") == 1
		})
		s.RequireOnce(t, "due 1", "due 2")
	})
}

func delayedPubSub(t *testing.T, db *testdb.DB) (message.Publisher, message.Subscriber) {
	t.Helper()

	beginner := watermillsql.BeginnerFromStdSQL(db.DB)

	if db.Engine.Dialect == inbox.Postgres {
		pub, err := watermillsql.NewDelayedPostgreSQLPublisher(beginner, watermillsql.DelayedPostgreSQLPublisherConfig{})
		require.OK(t, err)

		sub, err := newDelayedSubscriber(beginner)
		require.OK(t, err)

		return pub, sub
	}

	pub, err := watermillsql.NewDelayedMySQLPublisher(beginner, watermillsql.DelayedMySQLPublisherConfig{})
	require.OK(t, err)

	sub, err := watermillsql.NewDelayedMySQLSubscriber(beginner, watermillsql.DelayedMySQLSubscriberConfig{
		OverrideSubscriberConfig: func(config *watermillsql.SubscriberConfig) error {
			config.InitializeSchema = false
			config.SchemaAdapter = watermillsql.MySQLQueueSchema{
				SubscribeBatchSize: 1,
				GenerateWhereClause: func(watermillsql.GenerateWhereClauseParams) (string, []any) {
					return "delayed_until <= UTC_TIMESTAMP()", nil
				},
			}

			return nil
		},
	})
	require.OK(t, err)

	return pub, sub
}
