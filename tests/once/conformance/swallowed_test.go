package conformance_test

import (
	"database/sql"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestSwallowedSQLError(t *testing.T) {
	t.Parallel()

	for name, outputs := range map[string][]*message.Message{"without": nil, "with": {delivery("o1")}} {
		// PostgreSQL answers the COMMIT of an aborted transaction with ROLLBACK, and without an error.
		testdb.ForEach(t, testdb.Postgres, "fails the message "+name+" outputs and redelivery runs", func(t *testing.T, db *testdb.DB) {
			ib, w := newInbox(t, db), newWorker(db)
			w.then = func(run int, msg *message.Message) ([]*message.Message, error) {
				if run == 1 {
					_ = raise(msg, "23505")
				}

				return outputs, nil
			}

			_, err := deliver(ib, w.handle, delivery("e1"))
			require.Equal(t, "acked although its transaction was rolled back", err == nil, false)

			db.RequireOnce(t)

			got := deliverOK(t, ib, w.handle, delivery("e1"))
			require.Equal(t, "outputs", running.UUIDs(got), running.UUIDs(outputs))
			db.RequireOnce(t, "e1")
		})
	}

	// camel 24710, spring-integration 3609
	testdb.ForEach(t, testdb.All, "a duplicate key that is caught around InTx leaves the transaction usable", func(t *testing.T, db *testdb.DB) {
		db.Exec(t, "CREATE TABLE "+db.Table("customers")+" (id varchar(10) PRIMARY KEY)")

		ib := newInbox(t, db)
		h := func(msg *message.Message) ([]*message.Message, error) {
			for range 2 {
				_ = inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
					_, err := tx.ExecContext(msg.Context(), "INSERT INTO "+db.Table("customers")+" VALUES ('c1')")

					return err
				})
			}

			return nil, effect(db, msg.Context())
		}

		for range 2 {
			deliverOK(t, ib, h, delivery("e1"))
		}

		db.RequireOnce(t, "e1")
		require.Equal(t, "customers", db.Count(t, "customers"), 1)
	})
}
