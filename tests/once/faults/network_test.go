package faults_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The fault driver is a wrapper, so the inbox treats it as an unknown driver. Faults in the network reach the code that only runs
// with a known driver, such as the idle guard on MySQL.

// writeTwice is the body of a handler. It must run the statement twice.
type writeTwice func(ctx context.Context, joined *sql.DB, statement string) error

func writeThroughInboxDB(ctx context.Context, joined *sql.DB, statement string) error {
	if _, err := joined.ExecContext(ctx, statement); err != nil {
		return err
	}

	return writeInTransaction(ctx, joined, statement)
}

func writeInTwoTransactionsIgnoringErrors(ctx context.Context, joined *sql.DB, statement string) error {
	_ = writeInTransaction(ctx, joined, statement)
	_ = writeInTransaction(ctx, joined, statement)

	return nil
}

func writeInTransaction(ctx context.Context, joined *sql.DB, statement string) error {
	tx, err := joined.BeginTx(ctx, nil)
	if err != nil {
		return err
	}

	if _, err := tx.ExecContext(ctx, statement); err != nil {
		return errors.Join(err, tx.Rollback())
	}

	return tx.Commit()
}

func writeIgnoringErrors(ctx context.Context, joined *sql.DB, statement string) error {
	_, _ = joined.ExecContext(ctx, statement)
	_, _ = joined.ExecContext(ctx, statement)

	return nil
}

func writeThroughBothIgnoringErrors(ctx context.Context, joined *sql.DB, statement string) error {
	_, _ = joined.ExecContext(ctx, statement)

	tx, _ := inbox.TxFromContext(ctx)
	_, _ = tx.ExecContext(ctx, statement)

	return nil
}

func TestConnectionIsCutAtEachTransfer(t *testing.T) {
	t.Parallel()

	for name, write := range map[string]writeTwice{
		"through Inbox.DB":                       writeThroughInboxDB,
		"in two transactions":                    writeInTwoTransactionsIgnoringErrors,
		"ignoring errors":                        writeIgnoringErrors,
		"through Inbox.DB, then the transaction": writeThroughBothIgnoringErrors,
	} {
		for _, connection := range running.Some("warm", "new") {
			testdb.ForEach(t, testdb.Servers, name+" on a "+connection+" connection", func(t *testing.T, db *testdb.DB) {
				cutEachTransfer(t, db, write, connection == "new")
			})
		}
	}
}

// cutEachTransfer delivers an event for each request and response of a delivery, and loses that transfer with its connection.
func cutEachTransfer(t *testing.T, db *testdb.DB, write writeTwice, reconnect bool) {
	t.Helper()

	pool, line := db.ThroughWire(t)
	pool.SetMaxOpenConns(poolSize)
	ib := pool.New(t, inbox.WithLogger(watermill.NopLogger{}), fixture.Consumer("billing"))
	t.Cleanup(func() { require.OK(t, ib.DB().Close()) })

	handler := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return nil, write(msg.Context(), ib.DB(), "INSERT INTO "+db.Table("effects")+" (event) VALUES ('"+msg.UUID+"')")
	})
	deliver := func(event string) error {
		_, err := handler(message.NewMessage(event, nil))
		requireLogged(t, err)

		return err
	}

	transfer := 1

	for ; ; transfer++ {
		require.OK(t, deliver(fmt.Sprint("before-", transfer)))

		if reconnect {
			pool.SetMaxIdleConns(0)
			pool.SetMaxIdleConns(1)
		}

		event := fmt.Sprint("cut-", transfer)
		cancel := line.CutAt(transfer)
		err := deliver(event)
		wasCut := cancel()

		if err == nil {
			require.Equal(t, "effects of the acked event "+event, db.Effects(t)[event], 2)
		}

		require.OK(t, deliver(event))
		require.Equal(t, "effects of the redelivered event "+event, db.Effects(t)[event], 2)
		require.Equal(t, "connections in use after "+event, pool.Stats().InUse, 0)

		if !wasCut {
			require.OK(t, err)

			break
		}
	}

	requireEmptyGate(t, pool.DB)

	fewest := 10 // BEGIN, the claim, two statements and COMMIT, with their responses
	if db.Engine.IsPipelined() {
		fewest = 8
	}

	if cuts := transfer - 1; cuts < fewest {
		t.Errorf("%d cuts, want at least %d", cuts, fewest)
	}
}
