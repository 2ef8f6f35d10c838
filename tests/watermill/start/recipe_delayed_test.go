package start_test

import (
	watermillsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
)

func newDelayedSubscriber(db watermillsql.Beginner) (message.Subscriber, error) {
	return watermillsql.NewDelayedPostgreSQLSubscriber(db, watermillsql.DelayedPostgreSQLSubscriberConfig{
		OverrideSubscriberConfig: func(config *watermillsql.SubscriberConfig) error {
			config.SchemaAdapter = watermillsql.PostgreSQLQueueSchema{
				SubscribeBatchSize: 1,
				GenerateWhereClause: func(watermillsql.GenerateWhereClauseParams) (string, []any) {
					return "(metadata->>'_watermill_delayed_until')::timestamptz < NOW()", nil
				},
			}

			return nil
		},
	})
}
