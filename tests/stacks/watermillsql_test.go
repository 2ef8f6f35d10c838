package stacks_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The test follows docs/data-layers.md. In a day, each of ten events has two attempts.
func TestThePublisherOfWatermillSQLV3(t *testing.T) {
	t.Parallel()

	engines := []testdb.Engine{testdb.PQ, testdb.MySQL}

	countInADay := func(t *testing.T, db *testdb.DB, s *fixture.Shop, target *sql.DB) int {
		publish := newPublisherV3(t, db, target)

		serveDay(t, s, func(msg *message.Message) error {
			if err := s.Write(msg.Context(), msg.UUID); err != nil {
				return err
			}

			return publish(msg.Context())
		})

		return db.Count(t, "receipts")
	}

	testdb.ForEach(t, engines, "repeats its messages on the pool", func(t *testing.T, db *testdb.DB) {
		require.Equal(t, "messages", countInADay(t, db, fixture.NewShop(t, db), db.DB), 20)
	})

	testdb.ForEach(t, engines, "is refused on the inbox's DB", func(t *testing.T, db *testdb.DB) {
		s := fixture.New(t, db, fixture.Consumer("billing"))

		require.ErrorNames(t, s.Handle("order", newPublisherV3(t, db, s.Inbox.DB())), "write-without-context")
		require.Equal(t, "messages", db.Count(t, "receipts"), 0)
	})

	testdb.ForEach(t, engines, "joins under WithAutoJoin", func(t *testing.T, db *testdb.DB) {
		s := fixture.NewShop(t, db, inbox.WithAutoJoin())

		require.Equal(t, "messages", countInADay(t, db, s, s.Inbox.DB()), 10)
	})
}

// newPublisherV3 creates the table of the topic receipts, and returns a function that publishes to it through target.
func newPublisherV3(t *testing.T, db *testdb.DB, target *sql.DB) (publish func(ctx context.Context) error) {
	t.Helper()

	var schema wsql.SchemaAdapter = wsql.DefaultPostgreSQLSchema{GenerateMessagesTableName: db.Table}
	if db.Engine == testdb.MySQL {
		schema = wsql.DefaultMySQLSchema{GenerateMessagesTableName: db.Table}
	}

	for _, query := range schema.SchemaInitializingQueries("receipts") {
		db.Exec(t, query.Query, query.Args...)
	}

	publisher, err := wsql.NewPublisher(target, wsql.PublisherConfig{SchemaAdapter: schema}, nil)
	require.OK(t, err)

	return func(ctx context.Context) error {
		return publisher.Publish("receipts", message.NewMessageWithContext(ctx, watermill.NewUUID(), []byte("{}")))
	}
}
