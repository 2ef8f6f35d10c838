package faults_test

import (
	"database/sql"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// A driver that wraps another one, for example for tracing, does not give direct access to the state of a transaction.
func TestTransactionEndedByAStatementThroughAWrappedDriver(t *testing.T) {
	t.Parallel()

	for _, engine := range testdb.Included(t, testdb.All...) {
		t.Run(engine.Name, func(t *testing.T) {
			t.Parallel()

			db := testdb.Open(t, engine)
			db.New(t)
			insert := "INSERT INTO " + db.EffectsTable(t) + " (event) VALUES ('e')"

			ib := db.WithPool(t, sql.OpenDB(connect(t, db))).NewUnmigrated(t, fixture.Consumer("billing"))

			runs := 0
			handler := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				tx, _ := inbox.TxFromContext(msg.Context())
				runs++

				if _, err := tx.ExecContext(msg.Context(), insert); err != nil {
					return nil, err
				}

				if runs == 1 {
					_, err := tx.ExecContext(msg.Context(), "ROLLBACK")

					return nil, err
				}

				return nil, nil
			})

			_, err := handler(message.NewMessage("e", nil))
			require.Equal(t, "acked although the handler rolled back", err == nil, false)

			_, err = handler(message.NewMessage("e", nil))
			require.OK(t, err)

			db.RequireOnce(t, "e")
		})
	}
}
