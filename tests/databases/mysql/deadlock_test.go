package mysql_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// openWithAccounts is open with the table that loseDeadlock needs.
func openWithAccounts(t *testing.T) *testdb.DB {
	t.Helper()

	db := open(t)
	db.Exec(t, "CREATE TABLE accounts (id integer PRIMARY KEY, n integer)")
	db.Exec(t, "INSERT INTO accounts SELECT seq, 0 FROM "+testdb.Sequence(200))

	return db
}

const updateAccounts = "UPDATE accounts SET n = n + 1 WHERE "

// loseDeadlock has the server roll tx back.
func loseDeadlock(t *testing.T, db *testdb.DB, tx *sql.Tx) {
	t.Helper()
	require.ErrorNames(t, loseDeadlockIn(t, db, runIn(t.Context(), tx), updateAccounts+"id = 2"), "1213")
}

// loseDeadlockIn returns the error of a statement that updates account 2, and so causes a deadlock. InnoDB rolls back the smaller
// transaction, whichever of the two closes the cycle.
func loseDeadlockIn(t *testing.T, db *testdb.DB, run func(statement string) error, statement string) error {
	t.Helper()

	other, err := db.BeginTx(t.Context(), nil)
	require.OK(t, err)

	runInOther := runIn(t.Context(), other)
	require.OK(t, runInOther(updateAccounts+"id > 1"))
	require.OK(t, run(updateAccounts+"id = 1"))

	waited := running.Go(func() error { return runInOther(updateAccounts + "id = 1") })

	err = run(statement)

	require.OK(t, <-waited)
	require.OK(t, other.Rollback())

	return err
}

func runIn(ctx context.Context, target testdb.Execer) func(statement string) error {
	return func(statement string) error {
		_, err := target.ExecContext(ctx, statement)

		return err
	}
}

// writeAfter returns a handler that calls before and then writes its effect.
func writeAfter(db *testdb.DB, before func(tx *sql.Tx)) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		tx, _ := inbox.TxFromContext(msg.Context())
		before(tx)

		return nil, write(db, msg)
	}
}

func TestHandlerThatIgnoresADeadlock(t *testing.T) {
	t.Parallel()

	// careless loses a deadlock in its first three calls.
	careless := func(t *testing.T, db *testdb.DB) message.HandlerFunc {
		t.Helper()

		var calls atomic.Int64

		return writeAfter(db, func(tx *sql.Tx) {
			if calls.Add(1) <= 3 {
				loseDeadlock(t, db, tx)
			}
		})
	}

	for _, autocommit := range []int{0, 1} {
		t.Run(fmt.Sprint("has one effect, and the pool keeps autocommit=", autocommit), func(t *testing.T) {
			t.Parallel()

			db := openWithAccounts(t)
			pool := testdb.Reopen(t, db.Engine, fmt.Sprint(db.DSN, "&autocommit=", autocommit), db.Schema)
			pool.SetMaxOpenConns(1)
			ib := pool.New(t, fixture.Consumer("billing"))
			connection := pool.Int(t, "SELECT connection_id()")

			require.Equal(t, "failures", deliver(t, ib.Middleware(careless(t, db)), "e1"), 3)
			db.RequireOnce(t, "e1")
			require.Equal(t, "autocommit", pool.Int(t, "SELECT @@autocommit"), autocommit)
			require.Equal(t, "connection", pool.Int(t, "SELECT connection_id()"), connection)
		})
	}

	t.Run("has one effect if a duplicate commits meanwhile", func(t *testing.T) {
		t.Parallel()

		db := openWithAccounts(t)
		elsewhere := db.New(t, fixture.Consumer("billing")).Middleware(writing(db))

		_, err := db.New(t, fixture.Consumer("billing")).Middleware(writeAfter(db, func(tx *sql.Tx) {
			loseDeadlock(t, db, tx)
			deliver(t, elsewhere, "e1")
		}))(message.NewMessage("e1", nil))

		db.RequireOnce(t, "e1")
		require.ErrorNames(t, err, "deadlock")
	})

	t.Run("has one effect for a stored message", func(t *testing.T) {
		t.Parallel()

		db := openWithAccounts(t)
		ib := db.New(t, fixture.Consumer("billing"))
		handler := ib.Middleware(careless(t, db))
		q := subscribe(t, ib, inbox.WithBackoff(1, 1))
		q.publish("e1")

		for attempt := range 4 {
			msg := require.Await(t, "the next attempt", q.messages)
			_, err := handler(msg)
			require.Equal(t, "the attempt failed", err != nil, attempt < 3)

			if err != nil {
				msg.Nack()
			} else {
				msg.Ack()
			}
		}

		db.RequireOnce(t, "e1")
	})
}

// The second handler of a batch ends the transaction and keeps writing. If the batch went on, the fourth would fail it.
func TestBatchWhoseTransactionEndsUnnoticed(t *testing.T) {
	t.Parallel()

	for name, end := range map[string]func(*testing.T, *testdb.DB, *sql.Tx){
		"by a deadlock": loseDeadlock,
		"by DDL": func(t *testing.T, _ *testdb.DB, tx *sql.Tx) {
			t.Helper()

			_, err := tx.ExecContext(t.Context(), "CREATE TABLE made (id integer)")
			require.OK(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			var (
				db    = openWithAccounts(t)
				mu    sync.Mutex
				calls = make(map[*sql.Tx]int)
				ended *sql.Tx
				ids   []string
			)

			handler := writeAfter(db, func(tx *sql.Tx) {
				mu.Lock()
				defer mu.Unlock()

				switch calls[tx]++; {
				case calls[tx] == 2 && ended == nil:
					ended = tx
					end(t, db, tx)
				case calls[tx] == 4 && ended == tx:
					panic("the batch fails")
				}
			})

			pool := testdb.Reopen(t, db.Engine, db.DSN, db.Schema)
			pool.SetMaxOpenConns(1) // with one connection, a new inbox batches however slow the machine is

			require.Eventually(t, "events share a transaction", func() bool {
				round := running.Numbered(fmt.Sprint(len(ids), "-%d"), 30)
				ids = append(ids, round...)
				deliver(t, pool.New(t, fixture.Consumer("billing"), inbox.WithBatching(10)).Middleware(handler), round...)

				mu.Lock()
				defer mu.Unlock()

				return ended != nil
			})
			db.RequireOnce(t, ids...)
		})
	}
}
