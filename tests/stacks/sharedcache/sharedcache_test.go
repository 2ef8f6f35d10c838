// Package sharedcache_test follows the advice of docs/sqlite.md on SQLite's shared cache. It is a package of its own,
// because its drivers register the same names as modernc.org/sqlite and ncruces/go-sqlite3.
package sharedcache_test

import (
	"context"
	"database/sql"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	_ "github.com/glebarez/go-sqlite"
	_ "github.com/mattn/go-sqlite3"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestARequestBesideAHandler(t *testing.T) {
	t.Parallel()

	for driver, settings := range map[string]string{
		"sqlite3": "?_journal_mode=wal&_busy_timeout=60000&_txlock=immediate",
		"sqlite":  "?_pragma=journal_mode(wal)&_pragma=busy_timeout(60000)&_txlock=immediate",
	} {
		for name, c := range map[string]struct {
			more        string
			connections int // 0: no limit
			fails       bool
		}{
			"fails with a shared cache":              {"&cache=shared", 0, true},
			"waits without it":                       {"", 0, false},
			"fails in memory":                        {"&cache=shared&mode=memory", 0, true},
			"waits in memory for the one connection": {"&cache=shared&mode=memory", 1, false},
		} {
			t.Run(driver+"/"+name, func(t *testing.T) {
				t.Parallel()

				db, err := sql.Open(driver, "file:"+filepath.Join(t.TempDir(), "shop.db")+settings+c.more)
				require.OK(t, err)

				defer db.Close()

				db.SetMaxOpenConns(c.connections)

				err = writeBesideAHandler(t, db, c.fails)
				if c.fails {
					require.ErrorNames(t, err, "database table is locked")
				} else {
					require.OK(t, err)
				}
			})
		}
	}
}

const insert = "INSERT INTO effects VALUES ('row')"

func writeInTx(ctx context.Context, db *sql.DB) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}

	_, err = tx.ExecContext(ctx, insert)

	return errors.Join(err, tx.Commit())
}

// writeBesideAHandler returns the error of a request that begins while a handler runs.
func writeBesideAHandler(t *testing.T, db *sql.DB, endsBeforeTheHandler bool) error {
	t.Helper()

	_, err := db.Exec("CREATE TABLE effects (event text)")
	require.OK(t, err)

	ib, err := inbox.New(db, inbox.SQLite, inbox.WithLogger(watermill.NopLogger{}),
		inbox.WithConsumer(func(*message.Message) string { return "billing" }))
	require.OK(t, err)
	require.OK(t, ib.Migrate(t.Context()))

	var requestErr error

	answered, handlersTime := make(chan struct{}), 200*time.Millisecond
	if endsBeforeTheHandler {
		handlersTime = require.Patience
	}

	_, err = ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		_, err := ib.DB().ExecContext(msg.Context(), insert)

		go func() {
			defer close(answered)

			requestErr = writeInTx(t.Context(), ib.DB())
		}()

		select {
		case <-answered:
		case <-time.After(handlersTime):
		}

		return nil, err
	})(message.NewMessage("order", nil))
	require.OK(t, err)
	require.Await(t, "the request", answered)

	return requestErr
}
