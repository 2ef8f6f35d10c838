package remedies_test

import (
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	watermillsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMovingAnOutbox(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "deleting old rows",
		sections: []string{"docs/watermill-sql.md#moving-an-outbox"},
		engines:  []testdb.Engine{testdb.PQ},
		run:      resetMovedOutbox,
		problem:  "3 effects, 1 repeated, 0 poisoned",
		want:     "3 effects, 0 repeated, 0 poisoned",
	}})
}

// resetMovedOutbox repairs the outbox of a producer. The shop receives its orders, and has a retention of 30 days.
func resetMovedOutbox(t *testing.T, s *shop) string {
	expired, recorded, skipped := newOrder(0), newOrder(1), newOrder(2)

	s.open()
	s.start(s.charge)
	require.OK(t, s.charge(expired)) // only the effect remains of an event whose record is deleted
	s.deliver(recorded)

	db := testdb.Reopen(t, s.db.Engine, s.db.DSN+"&search_path="+s.db.Schema, s.db.Schema)
	outbox := fillSQLOutbox(t, db, expired, recorded, skipped)

	// The first two rows come from yesterday's dump of a busier cluster, which had forwarded them.
	db.Exec(t, `UPDATE watermill_outbox SET created_at = now() - interval '40 days' WHERE "offset" = 1`)
	db.Exec(t, `UPDATE watermill_outbox SET created_at = now() - interval '2 days' WHERE "offset" = 2`)
	db.Exec(t, `UPDATE watermill_outbox SET transaction_id = '9000000000' WHERE "offset" <= 2`)
	db.Exec(t, `INSERT INTO watermill_offsets_outbox VALUES ('', 2, '9000000000')`)

	db.Exec(t, outboxSQLOf(t, "Moving an outbox"))

	if s.follows {
		db.Exec(t, `DELETE FROM watermill_outbox WHERE created_at < now() - interval '30 days'`)
	}

	startForwarder(t, outbox, db.DB, s.broker)
	require.Eventually(t, "the last row is forwarded", func() bool { return slices.Contains(s.broker.UUIDs(), skipped.UUID) })
	s.deliver(s.broker.On("orders")...)

	return s.summary()
}

// fillSQLOutbox creates the recipe's tables under their default names, and publishes the messages to them.
func fillSQLOutbox(t *testing.T, db *testdb.DB, messages ...*message.Message) sqlOutbox {
	t.Helper()

	o := sqlOutbox{
		watermillsql.DefaultPostgreSQLSchema{}, watermillsql.DefaultPostgreSQLOffsetsAdapter{}, watermill.NopLogger{},
	}

	config := watermillsql.SubscriberConfig{SchemaAdapter: o.schema, OffsetsAdapter: o.offsets}
	table, err := watermillsql.NewSubscriber(watermillsql.BeginnerFromStdSQL(db.DB), config, o.logger)
	require.OK(t, err)
	require.OK(t, table.SubscribeInitialize("outbox"))

	tx, err := db.BeginTx(t.Context(), nil)
	require.OK(t, err)

	publisher, err := o.publisher(tx)
	require.OK(t, err)
	require.OK(t, publisher.Publish("orders", messages...))
	require.OK(t, tx.Commit())

	return o
}
