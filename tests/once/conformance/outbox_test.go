package conformance_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// queueSchema returns watermill-sql's tables, in the test's schema.
func queueSchema(db *testdb.DB) wsql.SchemaAdapter {
	return wsql.DefaultPostgreSQLSchema{
		GenerateMessagesTableName: func(topic string) string { return db.Table("watermill_" + topic) },
		GeneratePayloadType:       func(string) string { return "bytea" },
	}
}

// rowPublisher is an outbox for what watermill-sql does not support, as SQLite, pgdriver and PostgreSQL 12.
type rowPublisher struct {
	tx     *sql.Tx
	insert string
}

func (p rowPublisher) Publish(_ string, messages ...*message.Message) error {
	for _, msg := range messages {
		_, err := p.tx.ExecContext(context.Background(), p.insert, msg.UUID, []byte(msg.Payload))
		if err != nil {
			return err
		}
	}

	return nil
}

func (rowPublisher) Close() error { return errors.New("closed") }

// newOutbox creates an outbox table for a topic, and returns its name and the function for WithOutbox.
func newOutbox(t testing.TB, db *testdb.DB, topic string) (table string, publisher func(tx *sql.Tx) (message.Publisher, error)) {
	t.Helper()

	table = db.Table("watermill_" + topic)

	payload, values := "BLOB", "(?, ?)"
	if db.Engine.Dialect == inbox.Postgres {
		payload, values = "BYTEA", "($1, $2)"
	}

	if db.Engine.Dialect != inbox.Postgres || db.Engine.IsPgdriver() || db.Int(t, "SHOW server_version_num") < 130000 {
		db.Exec(t, "CREATE TABLE "+table+" (uuid TEXT, payload "+payload+")")

		return table, func(tx *sql.Tx) (message.Publisher, error) {
			return rowPublisher{tx, "INSERT INTO " + table + " (uuid, payload) VALUES " + values}, nil
		}
	}

	queries, err := queueSchema(db).SchemaInitializingQueries(wsql.SchemaInitializingQueriesParams{Topic: topic})
	require.OK(t, err)

	for _, query := range queries {
		db.Exec(t, query.Query, query.Args...)
	}

	return table, func(tx *sql.Tx) (message.Publisher, error) {
		return wsql.NewPublisher(wsql.TxFromStdSQL(tx), wsql.PublisherConfig{SchemaAdapter: queueSchema(db)}, watermill.NopLogger{})
	}
}

func TestOutbox(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "publishes to the handler's topic within the transaction and returns none", func(t *testing.T, db *testdb.DB) {
		table, publisher := newOutbox(t, db, "invoices")
		count := func() int { return db.Int(t, "SELECT count(*) FROM "+table+" WHERE uuid IN ('o1', 'o2')") }
		ib, s, w := db.New(t, inbox.WithOutbox(publisher)), newStation(t), returning(db, delivery("o1"), delivery("o2"))
		s.AddMiddleware(ib.Middleware)
		s.AddHandler("billing", "orders", s.pubsub, "invoices", s.pubsub, w.handle)
		router := s.collect(t, "invoices")
		s.start(t)

		for range 3 {
			s.publish(t, "orders", delivery("e1"))
		}

		require.Equal(t, "messages in the outbox", count(), 2)
		require.Equal(t, "published by the router", len(router()), 0)
		requireStoredOutputs(t, db, 0)
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.All, "is only called if there are outputs", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db, inbox.WithOutbox(func(*sql.Tx) (message.Publisher, error) { panic("asked") }))

		for range 2 {
			deliverOK(t, ib, newWorker(db).handle, delivery("e1"))
		}
	})

	testdb.ForEach(t, testdb.All, "that fails rolls everything back and redelivery runs", func(t *testing.T, db *testdb.DB) {
		table, publisher := newOutbox(t, db, "invoices")
		attempts := 0
		failing := func(tx *sql.Tx) (message.Publisher, error) {
			p, err := publisher(tx)

			switch attempts++; attempts {
			case 1: // fails after writing
				return running.PublisherFunc(func(topic string, messages ...*message.Message) error {
					return errors.Join(p.Publish(topic, messages...), errors.New("outbox failed"))
				}), err
			case 2:
				return nil, errors.New("no publisher today")
			case 3:
				return nil, nil
			default:
				return p, err
			}
		}

		ib, s, w := db.New(t, inbox.WithOutbox(failing)), newStation(t), returning(db, delivery("o1"))
		errs := make(chan error, 10)
		s.AddMiddleware(func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				outputs, err := h(msg)
				errs <- err

				return outputs, err
			}
		}, ib.Middleware)
		s.AddHandler("billing", "orders", s.pubsub, "invoices", s.pubsub, w.handle)
		s.start(t)
		s.publish(t, "orders", delivery("e1"))

		require.ErrorNames(t, <-errs, "WithOutbox", "outbox failed")
		require.ErrorNames(t, <-errs, "WithOutbox", "no publisher today")
		require.ErrorNames(t, <-errs, "WithOutbox", "no publisher")
		require.OK(t, <-errs)
		w.requireRuns(t, 4)
		db.RequireOnce(t, "e1")
		require.Equal(t, "messages in the outbox", db.Int(t, "SELECT count(*) FROM "+table), 1)
	})

	testdb.ForEach(t, testdb.All, "does not affect outputs that were stored before: they are still returned", func(t *testing.T, db *testdb.DB) {
		_, publisher := newOutbox(t, db, "invoices")
		w := returning(db, delivery("o1"))

		deliverOK(t, newInbox(t, db), w.handle, delivery("e1")) // publishing fails; then the service is restarted with WithOutbox

		outputs := deliverOK(t, newInbox(t, db, inbox.WithOutbox(publisher)), w.handle, delivery("e1"))
		require.Equal(t, "outputs", running.UUIDs(outputs), []string{"o1"})
		w.requireRuns(t, 1)
	})

	testdb.ForEach(t, testdb.All, "needs a publish topic", func(t *testing.T, db *testdb.DB) {
		_, publisher := newOutbox(t, db, "invoices")

		_, err := deliver(newInbox(t, db, inbox.WithOutbox(publisher)), returning(db, delivery("o1")).handle, delivery("e1"))
		require.ErrorNames(t, err, "WithOutbox", "topic")
		db.RequireOnce(t)
		requireRecorded(t, db, 0)
	})
}
