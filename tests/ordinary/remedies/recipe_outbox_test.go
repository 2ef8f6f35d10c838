package remedies_test

import (
	"database/sql"

	"github.com/ThreeDotsLabs/watermill"
	watermillsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
)

type sqlOutbox struct {
	schema  watermillsql.SchemaAdapter  // DefaultPostgreSQLSchema or DefaultMySQLSchema
	offsets watermillsql.OffsetsAdapter // DefaultPostgreSQLOffsetsAdapter or DefaultMySQLOffsetsAdapter
	logger  watermill.LoggerAdapter
}

func (o sqlOutbox) publisher(tx *sql.Tx) (message.Publisher, error) {
	config := watermillsql.PublisherConfig{SchemaAdapter: o.schema}

	table, err := watermillsql.NewPublisher(watermillsql.TxFromStdSQL(tx), config, o.logger)
	if err != nil {
		return nil, err
	}

	return forwarder.NewPublisher(table, forwarder.PublisherConfig{ForwarderTopic: "outbox"}), nil
}

func (o sqlOutbox) newForwarder(pool *sql.DB, broker message.Publisher) (*forwarder.Forwarder, error) {
	config := watermillsql.SubscriberConfig{SchemaAdapter: o.schema, OffsetsAdapter: o.offsets, InitializeSchema: true}

	table, err := watermillsql.NewSubscriber(watermillsql.BeginnerFromStdSQL(pool), config, o.logger)
	if err != nil {
		return nil, err
	}

	return forwarder.NewForwarder(table, broker, o.logger, forwarder.Config{ForwarderTopic: "outbox"})
}
