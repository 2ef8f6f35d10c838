package stacks_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The test follows docs/data-layers.md. Each of ten events has two attempts.
func TestThePublisherOfWatermillSQLV3(t *testing.T) {
	t.Parallel()

	for name, test := range map[string]struct {
		options  []inbox.Option
		messages int
	}{
		"repeats its messages":     {nil, 20},
		"joins under WithAutoJoin": {[]inbox.Option{inbox.WithAutoJoin()}, 10},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.MySQL}, name, func(t *testing.T, db *testdb.DB) {
			var schema wsql.SchemaAdapter = wsql.DefaultPostgreSQLSchema{GenerateMessagesTableName: db.Table}
			if db.Engine == testdb.MySQL {
				schema = wsql.DefaultMySQLSchema{GenerateMessagesTableName: db.Table}
			}

			for _, query := range schema.SchemaInitializingQueries("receipts") {
				db.Exec(t, query.Query, query.Args...)
			}

			s := fixture.NewShop(t, db, test.options...)

			publisher, err := wsql.NewPublisher(s.Inbox.DB(), wsql.PublisherConfig{SchemaAdapter: schema}, nil)
			require.OK(t, err)

			serveDay(t, s, func(msg *message.Message) error {
				if err := s.Write(msg.Context(), msg.UUID); err != nil {
					return err
				}

				return publisher.Publish("receipts", message.NewMessageWithContext(msg.Context(), watermill.NewUUID(), []byte("{}")))
			})
			require.Equal(t, "messages", db.Count(t, "receipts"), test.messages)
		})
	}
}
