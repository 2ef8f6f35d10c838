package risks_test

import (
	"database/sql"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAnOutboxFromAnotherClusterIsReportedUntilItIsReset(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "by Check and Run", func(t *testing.T, db *testdb.DB) {
		db = testdb.Reopen(t, db.Engine, db.DSN+"&search_path="+db.Schema, db.Schema)
		createOutbox(t, db)

		log := fixture.NewLog()
		ib := db.New(t, inbox.WithLogger(log), inbox.WithOutbox(func(tx *sql.Tx) (message.Publisher, error) {
			return wsql.NewPublisher(wsql.TxFromStdSQL(tx), wsql.PublisherConfig{SchemaAdapter: wsql.DefaultPostgreSQLSchema{}}, nil)
		}))
		require.Equal(t, "finding for a healthy outbox", check(t, ib)["outbox"], "")

		// pg_dump copies the transaction ids of a busier cluster like any other value.
		db.Exec(t, "UPDATE watermill_outbox SET transaction_id = '9000000000'")
		requireFinding(t, ib, "outbox", "watermill_outbox", "watermill-sql.md#moving-an-outbox")
		db.Exec(t, "UPDATE watermill_offsets_outbox SET last_processed_transaction_id = '9000000000'")
		requireFinding(t, ib, "outbox", "watermill_offsets_outbox")

		fixture.StartUpkeep(t, ib)
		require.Eventually(t, "an error log that names the table", func() bool {
			return slices.ContainsFunc(log.Errors(), func(line watermill.CapturedMessage) bool {
				return strings.Contains(line.Err.Error(), "watermill_offsets_outbox")
			})
		})

		page, err := os.ReadFile("../../../docs/watermill-sql.md")
		require.OK(t, err)

		_, section, _ := strings.Cut(string(page), "# Moving an outbox\n")
		_, reset, _ := strings.Cut(section, "```sql\n")
		reset, _, _ = strings.Cut(reset, "```")
		db.Exec(t, reset)
		require.Equal(t, "finding after the documented reset", check(t, ib)["outbox"], "")
	})
}

// createOutbox creates watermill-sql's tables with one message, which counts as forwarded.
func createOutbox(t *testing.T, db *testdb.DB) {
	t.Helper()

	pool, schema := wsql.BeginnerFromStdSQL(db.DB), wsql.DefaultPostgreSQLSchema{}

	sub, err := wsql.NewSubscriber(pool, wsql.SubscriberConfig{SchemaAdapter: schema, OffsetsAdapter: wsql.DefaultPostgreSQLOffsetsAdapter{}}, nil)
	require.OK(t, err)
	require.OK(t, sub.SubscribeInitialize("outbox"))

	pub, err := wsql.NewPublisher(pool, wsql.PublisherConfig{SchemaAdapter: schema}, nil)
	require.OK(t, err)
	require.OK(t, pub.Publish("outbox", message.NewMessage("invoice-1", []byte("{}"))))

	db.Exec(t, `INSERT INTO watermill_offsets_outbox SELECT '', "offset", transaction_id FROM watermill_outbox`)
}
