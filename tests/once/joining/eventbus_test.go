package joining_test

import (
	"context"
	"testing"

	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type orderCharged struct{ ID string }

// watermill-sql has no schema for SQLite. Its schema for PostgreSQL needs version 13.
func TestEventBus(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Servers, "publishes with the commit, alone and in a batch", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, inbox.WithBatching(8))

		var schema wsql.SchemaAdapter = wsql.DefaultPostgreSQLSchema{GenerateMessagesTableName: db.Table}
		if db.Engine == testdb.MySQL {
			schema = wsql.DefaultMySQLSchema{GenerateMessagesTableName: db.Table}
		}

		queries, err := schema.SchemaInitializingQueries(wsql.SchemaInitializingQueriesParams{Topic: "events"})
		require.OK(t, err)

		for _, query := range queries {
			db.Exec(t, query.Query, query.Args...)
		}

		publisher, err := wsql.NewPublisher(wsql.BeginnerFromStdSQL(s.joined), wsql.PublisherConfig{SchemaAdapter: schema}, nil)
		require.OK(t, err)

		bus, err := cqrs.NewEventBusWithConfig(publisher, cqrs.EventBusConfig{
			GeneratePublishTopic: func(cqrs.GenerateEventPublishTopicParams) (string, error) { return "events", nil },
			Marshaler:            cqrs.JSONMarshaler{},
		})
		require.OK(t, err)

		for before, batched := range []bool{false, true} {
			s.batched = batched
			s.requireAtomic(t, func(ctx context.Context) error { return bus.Publish(ctx, orderCharged{"4711"}) })
			require.Equal(t, "published events", db.Count(t, "events"), before+1)
		}
	})
}
