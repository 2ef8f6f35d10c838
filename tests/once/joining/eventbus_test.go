package joining_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type orderCharged struct{ ID string }

// watermill-sql has no schema for SQLite. Its schema for PostgreSQL needs version 13.
func TestEventBus(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.ExceptPgdriver(testdb.Servers...), "publishes with the commit, alone and in a batch", func(t *testing.T, db *testdb.DB) {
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

// countingSchema counts the polls of a subscriber of watermill-sql.
type countingSchema struct {
	wsql.SchemaAdapter

	polls *atomic.Int64
}

func (s countingSchema) SelectQuery(params wsql.SelectQueryParams) (wsql.Query, error) {
	s.polls.Add(1)

	return s.SchemaAdapter.SelectQuery(params)
}

// docs/watermill-sql.md describes this side effect of a handler's transaction.
func TestOutboxOnTheSameDatabase(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.ExceptPgdriver(testdb.PQ), "delivers a newer row only after the handler has ended", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.SetMaxOpenConns(0) // the publisher and the subscriber share the pool

		schema := countingSchema{wsql.DefaultPostgreSQLSchema{GenerateMessagesTableName: db.Table}, new(atomic.Int64)}
		offsets := wsql.DefaultPostgreSQLOffsetsAdapter{GenerateMessagesOffsetsTableName: func(string) string { return db.Table("offsets") }}

		publisher, err := wsql.NewPublisher(wsql.BeginnerFromStdSQL(db.DB), wsql.PublisherConfig{SchemaAdapter: schema}, nil)
		require.OK(t, err)

		subscriber, err := wsql.NewSubscriber(wsql.BeginnerFromStdSQL(db.DB), wsql.SubscriberConfig{
			SchemaAdapter: schema, OffsetsAdapter: offsets, InitializeSchema: true, PollInterval: 10 * time.Millisecond,
		}, nil)
		require.OK(t, err)
		t.Cleanup(func() { require.OK(t, subscriber.Close()) })

		arrived := running.Collect(t, subscriber, "outbox")

		require.OK(t, s.handle(t, func(context.Context) error {
			require.OK(t, publisher.Publish("outbox", message.NewMessage("newer", []byte("{}"))))

			before := schema.polls.Load()
			require.Eventually(t, "a whole poll after the row's commit", func() bool { return schema.polls.Load() >= before+2 })
			require.Equal(t, "messages during the handler", len(arrived()), 0)

			return nil
		}))
		require.Eventually(t, "the message", func() bool { return len(arrived()) == 1 })
	})
}
