package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	watermillsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/lib/pq"
)

// Names of the outboxes. watermill-sql stores each topic in a table.
const (
	outboxTopic   = "outbox"   // the producer's; the relay reads it
	invoicesTopic = "invoices" // the consumer's; in production, another relay would read it
)

// tables are the producer's and the consumer's. In production, these services would have separate databases.
const tables = `
CREATE SCHEMA {schema};
CREATE TABLE {schema}.orders (
	order_id text   PRIMARY KEY,
	customer text   NOT NULL,
	cents    bigint NOT NULL
);
CREATE TABLE {schema}.charges (
	order_id text   NOT NULL,
	customer text   NOT NULL,
	cents    bigint NOT NULL
);
CREATE TABLE {schema}.deliveries (
	event_id text NOT NULL
);`

// keepOrder adds a trigger to a topic's table. watermill-sql sorts messages by transaction id, which a handler gets
// before it locks any row. Without the trigger, its message could overtake that of an earlier change to the same row.
const keepOrder = `
CREATE OR REPLACE FUNCTION {schema}.keep_order() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
	NEW.transaction_id := greatest(NEW.transaction_id, (pg_snapshot_xmax(pg_current_snapshot())::text::bigint - 1)::text::xid8);
	RETURN NEW;
END $$;
CREATE TRIGGER keep_order BEFORE INSERT ON {schema}."watermill_%s" FOR EACH ROW EXECUTE FUNCTION {schema}.keep_order();`

// query puts the schema's name into a statement. The name only contains letters, digits and underscores.
func (c config) query(text string) string {
	return strings.ReplaceAll(text, "{schema}", pq.QuoteIdentifier(c.schema()))
}

func openDatabase(ctx context.Context, cfg config) (*sql.DB, error) {
	db, err := sql.Open("postgres", cfg.dsn)
	if err != nil {
		return nil, fmt.Errorf("-db: %w", err)
	}

	if err := db.PingContext(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("-db: %w", err), db.Close())
	}

	return db, nil
}

func (s *setting) createTables(ctx context.Context) error {
	if _, err := s.db.ExecContext(ctx, s.query(tables)); err != nil {
		return err
	}

	for _, topic := range []string{outboxTopic, invoicesTopic} {
		subscriber, err := s.outboxSubscriber()
		if err != nil {
			return err
		}

		// This creates the topic's table. A publisher cannot do so in a transaction.
		if err := errors.Join(subscriber.SubscribeInitialize(topic), subscriber.Close()); err != nil {
			return err
		}

		if _, err := s.db.ExecContext(ctx, s.query(fmt.Sprintf(keepOrder, topic))); err != nil {
			return err
		}
	}

	return nil
}

func (s *setting) dropTables(ctx context.Context) error {
	_, err := s.db.ExecContext(ctx, s.query(`DROP SCHEMA IF EXISTS {schema} CASCADE`))

	return err
}

func (s *setting) outboxSubscriber() (interface {
	message.Subscriber
	message.SubscribeInitializer
}, error,
) {
	return watermillsql.NewSubscriber(watermillsql.BeginnerFromStdSQL(s.db), watermillsql.SubscriberConfig{
		SchemaAdapter: s.messageTables(),
		OffsetsAdapter: watermillsql.DefaultPostgreSQLOffsetsAdapter{
			GenerateMessagesOffsetsTableName: func(topic string) string { return s.query(`{schema}."watermill_offsets_` + topic + `"`) },
		},
		PollInterval: 100 * time.Millisecond,
	}, s.logger)
}

func (s *setting) messageTables() watermillsql.SchemaAdapter {
	return watermillsql.DefaultPostgreSQLSchema{
		GenerateMessagesTableName: func(topic string) string { return s.query(`{schema}."watermill_` + topic + `"`) },
		SubscribeBatchSize:        relayBatch,
	}
}
