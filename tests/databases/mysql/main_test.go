// Package mysql_test tests what is special about MariaDB and MySQL: statements that commit, errors that roll back, settings
// of the driver and of the session, and servers that come and go.
package mysql_test

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) { leaks.Verify(m) }

// open returns a new database with an effects table.
func open(t *testing.T) *testdb.DB {
	t.Helper()

	return testdb.OpenWithEffects(t, testdb.MySQL)
}

// write writes the effect of an event with the transaction of its handler. Unlike the kit's statement, it needs no ANSI_QUOTES.
func write(db *testdb.DB, msg *message.Message) error {
	tx, ok := inbox.TxFromContext(msg.Context())
	if !ok {
		return errors.New("no transaction")
	}

	_, err := tx.ExecContext(msg.Context(), "INSERT INTO "+db.Schema+".effects (event) VALUES (?)", msg.UUID)

	return err
}

// writing returns a handler that only writes its effect.
func writing(db *testdb.DB) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) { return nil, write(db, msg) }
}

// deliver delivers events at the same time, each until it is acked, and returns how often that failed.
func deliver(t *testing.T, handler message.HandlerFunc, ids ...string) (failures int) {
	t.Helper()

	var (
		all    sync.WaitGroup
		failed atomic.Int64
	)

	for _, id := range ids {
		all.Go(func() {
			for range 5 {
				if _, err := handler(message.NewMessage(id, nil)); err == nil {
					return
				}

				failed.Add(1)
			}

			t.Errorf("%s is not acked after five deliveries", id)
		})
	}

	all.Wait()

	return int(failed.Load())
}

func TestHandlerThatCreatesATable(t *testing.T) {
	t.Parallel()

	for name, batching := range map[string]int{"alone": 1, "in a batch": 10} { // where the event is a duplicate when it is repeated
		t.Run(name+" has committed its event, and the others are handled once", func(t *testing.T) {
			t.Parallel()

			db := open(t)
			ib := db.New(t, fixture.Consumer("billing"), inbox.WithBatching(batching))
			deliver(t, ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				err := write(db, msg)
				if err == nil && msg.UUID == "e3" {
					tx, _ := inbox.TxFromContext(msg.Context())
					_, err = tx.ExecContext(msg.Context(), "CREATE TABLE made (id integer)")
				}

				return nil, err
			}), "e1", "e2", "e3", "e4", "e5", "e6", "e7", "e8", "e9")
			db.RequireOnce(t, "e1", "e2", "e3", "e4", "e5", "e6", "e7", "e8", "e9")
		})
	}
}

// openOnPrivateServer is open for tests that stop the server, or use its global settings or counters.
func openOnPrivateServer(t *testing.T) (*testdb.DB, *servers.MariaDB) {
	t.Helper()

	server := servers.StartPrivate(t, servers.NewMariaDB(t.TempDir()))

	db := testdb.OpenOn(t, testdb.MySQL, server.Addr())
	db.EffectsTable(t)

	return db, server
}

// sumStatus adds up the counters that a SHOW STATUS statement returns.
func sumStatus(t *testing.T, db *testdb.DB, show string) (sum int) {
	t.Helper()

	rows, err := db.QueryContext(t.Context(), show)
	require.OK(t, err)
	defer rows.Close()

	for rows.Next() {
		var value int
		require.OK(t, rows.Scan(new(string), &value))
		sum += value
	}

	require.OK(t, rows.Err())

	return sum
}
