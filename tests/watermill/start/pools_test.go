package start_test

import (
	"database/sql"
	"fmt"
	"testing"

	watermillsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// sqlTopics has watermill-sql's tables in a test's schema.
type sqlTopics struct{ db *testdb.DB }

func (s sqlTopics) schema() watermillsql.SchemaAdapter {
	return watermillsql.DefaultPostgreSQLSchema{GenerateMessagesTableName: s.db.Table}
}

func (s sqlTopics) subscriber(t *testing.T, pool watermillsql.Beginner) message.Subscriber {
	t.Helper()

	sub, err := watermillsql.NewSubscriber(pool, watermillsql.SubscriberConfig{
		SchemaAdapter: s.schema(), InitializeSchema: true,
		OffsetsAdapter: watermillsql.DefaultPostgreSQLOffsetsAdapter{
			GenerateMessagesOffsetsTableName: func(topic string) string { return s.db.Table(topic + "_offsets") },
		},
	}, nil)
	running.CloseLater(t, sub, err)

	return sub
}

// addHandlers adds a handler for each topic from first to last.
func (s *service) addHandlers(sub message.Subscriber, first, last int) {
	for n := first; n <= last; n++ {
		s.router.AddConsumerHandler(fmt.Sprint("handler", n), fmt.Sprint("topic", n), sub, s.charge).AddMiddleware(s.Inbox.Middleware)
	}
}

func TestThePoolOfWatermillSQLsSubscribers(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") { // watermill-sql has no schema for SQLite
		return
	}

	const limit, name, fix = 4, "exhausted-pool", "give these subscribers a pool of their own"

	onOwnPool := func(t *testing.T, opts ...inbox.Option) (*service, message.Subscriber) {
		s := newServiceOn(t, testdb.PQ, opts...)
		s.SetMaxOpenConns(limit)

		return s, sqlTopics{s.DB}.subscriber(t, watermillsql.BeginnerFromStdSQL(s.DB.DB))
	}
	anotherRouter := func(t *testing.T, s *service) *service {
		other := &service{s.Service, running.NewRouter(t)}
		other.router.AddPlugin(s.Inbox.Plugin)

		return other
	}

	for description, test := range map[string]func(t *testing.T){
		"is refused if they can take each connection": func(t *testing.T) {
			s, sub := onOwnPool(t)
			s.addHandlers(struct{ message.Subscriber }{sub}, 1, limit)

			err := s.start(t)
			s.requireRefused(t, err, `handler "handler4"`, name, fix)
			require.ErrorNames(t, err, "4 subscriptions share a pool of 4 connections")
		},
		"is refused through the inbox's DB": func(t *testing.T) {
			s, _ := onOwnPool(t)
			s.addHandlers(sqlTopics{s.DB}.subscriber(t, watermillsql.BeginnerFromStdSQL(s.Inbox.DB())), 1, limit)
			s.requireRefused(t, s.start(t), `handler "handler4"`, name, fix)
		},
		"is refused with pgx's pool": func(t *testing.T) {
			db := testdb.OpenWithEffects(t, testdb.PGX)

			config, err := pgxpool.ParseConfig(db.DSN)
			require.OK(t, err)

			config.MaxConns = limit
			pool, err := pgxpool.NewWithConfig(t.Context(), config)
			require.OK(t, err)
			t.Cleanup(pool.Close)

			onPool := *db
			onPool.DB = testdb.OnPool(pool)

			s := anotherRouter(t, &service{Service: fixture.New(t, &onPool)})
			s.addHandlers(sqlTopics{db}.subscriber(t, watermillsql.BeginnerFromPgx(pool)), 1, limit)
			s.requireRefused(t, s.start(t), `handler "handler4"`, name, fix)
		},
		"counts the subscribers of all routers": func(t *testing.T) {
			s, sub := onOwnPool(t)
			s.addHandlers(sub, 1, 2)
			s.requireStarts(t)

			other := anotherRouter(t, s)
			other.addHandlers(sub, 3, limit)
			other.requireRefused(t, other.start(t), `handler "handler4"`, name, fix)
		},
		"counts the subscribers of the inbox": func(t *testing.T) {
			s, sub := onOwnPool(t)

			stored, err := s.Inbox.Subscriber("billing", sub)
			running.CloseLater(t, stored, err)

			for n := range limit - 1 {
				_, err = stored.Subscribe(t.Context(), fmt.Sprint("topic", n))
				require.OK(t, err)
			}

			_, err = stored.Subscribe(t.Context(), "last")
			s.requireRefused(t, err, `handler "billing"`, name, fix)
		},
		"does not count a router that has stopped": func(t *testing.T) {
			s, sub := onOwnPool(t)
			s.addHandlers(sub, 1, limit-1)
			running.Run(t, s.router)()

			other := anotherRouter(t, s)
			other.addHandlers(sqlTopics{s.DB}.subscriber(t, watermillsql.BeginnerFromStdSQL(s.DB.DB)), 1, limit-1)
			other.requireStarts(t)
		},
		"may be waived": func(t *testing.T) {
			s, sub := onOwnPool(t, inbox.WithoutWarnings(name))
			s.addHandlers(sub, 1, limit)
			s.requireStarts(t)
		},
	} {
		t.Run(description, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}

	for remedy, c := range map[string]struct {
		handlers int
		pool     func(t *testing.T, db *testdb.DB) *sql.DB
	}{
		"a spare connection":  {limit - 1, func(_ *testing.T, db *testdb.DB) *sql.DB { return db.DB }},
		"a pool of their own": {limit, func(t *testing.T, db *testdb.DB) *sql.DB { return testdb.Reopen(t, db.Engine, db.DSN, db.Schema).DB }},
	} {
		t.Run("handles each event with "+remedy, func(t *testing.T) {
			t.Parallel()

			s, _ := onOwnPool(t)
			topics := sqlTopics{s.DB}
			s.addHandlers(topics.subscriber(t, watermillsql.BeginnerFromStdSQL(c.pool(t, s.DB))), 0, c.handlers-1)
			require.OK(t, s.start(t))

			pub, err := watermillsql.NewPublisher(watermillsql.BeginnerFromStdSQL(s.DB.DB), watermillsql.PublisherConfig{SchemaAdapter: topics.schema()}, nil)
			running.CloseLater(t, pub, err)

			ids := running.Numbered("e%d", 5*c.handlers)
			for n, id := range ids {
				require.OK(t, pub.Publish(fmt.Sprint("topic", n%c.handlers), message.NewMessage(id, []byte("{}"))))
			}

			s.AwaitEffects(t, ids...)
		})
	}
}
