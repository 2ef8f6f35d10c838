package conformance_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// A handler that ends the inbox's transaction itself breaks the rules, but neither loses an event nor doubles one.

// endings are the ways in which a handler can end the inbox's transaction itself. write writes the effect again, for a
// transaction that continues.
var endings = map[string]struct {
	engines []testdb.Engine
	end     func(tx *sql.Tx, write func() error) error
}{
	"Commit":       {testdb.All, func(tx *sql.Tx, _ func() error) error { return tx.Commit() }},
	"Rollback":     {testdb.All, func(tx *sql.Tx, _ func() error) error { return tx.Rollback() }},
	"COMMIT":       {testdb.All, func(tx *sql.Tx, _ func() error) error { return execAll(tx, "COMMIT") }},
	"ROLLBACK":     {testdb.All, func(tx *sql.Tx, _ func() error) error { return execAll(tx, "ROLLBACK") }},
	"COMMIT BEGIN": {testdb.All, func(tx *sql.Tx, _ func() error) error { return execAll(tx, "COMMIT", "BEGIN") }},
	// On PostgreSQL, detecting this would cost another round trip per event; see inbox.TxFromContext.
	"ROLLBACK BEGIN": {sqliteOnly, func(tx *sql.Tx, _ func() error) error { return execAll(tx, "ROLLBACK", "BEGIN") }},
	// As SQLite does by itself if the context of a write ends while it runs. The errors are ignored.
	"OR ROLLBACK rewrite": {sqliteOnly, func(tx *sql.Tx, write func() error) error {
		_, _ = tx.Exec(`INSERT OR ROLLBACK INTO inbox SELECT * FROM inbox`)
		_ = write()

		return nil
	}},
	"ROLLBACK rewrite": {sqliteOnly, func(tx *sql.Tx, write func() error) error { return errors.Join(execAll(tx, "ROLLBACK"), write()) }},
	"ROLLBACK BEGIN rewrite": {sqliteOnly, func(tx *sql.Tx, write func() error) error {
		return errors.Join(execAll(tx, "ROLLBACK", "BEGIN"), write())
	}},
}

var sqliteOnly = []testdb.Engine{testdb.SQLite}

func execAll(tx *sql.Tx, queries ...string) error {
	for _, query := range queries {
		if _, err := tx.ExecContext(context.Background(), query); err != nil {
			return err
		}
	}

	return nil
}

// after is what the handler does after it has ended the transaction.
var after = map[string]func() ([]*message.Message, error){
	"nil":     func() ([]*message.Message, error) { return nil, nil },
	"outputs": func() ([]*message.Message, error) { return message.Messages{delivery("o1")}, nil },
	"error":   func() ([]*message.Message, error) { return nil, errors.New("failed") },
	"panic":   func() ([]*message.Message, error) { panic("oops") },
	"ErrSkip": func() ([]*message.Message, error) { return nil, inbox.ErrSkip },
}

func TestHandlerEndsTheTransaction(t *testing.T) {
	t.Parallel()

	for name, ending := range endings {
		for outcome, leave := range after {
			testdb.ForEach(t, ending.engines, "with "+name+" then "+outcome, func(t *testing.T, db *testdb.DB) {
				// As on a pool, a failure repeats a committed write. PostgreSQL does not show who has committed the claim.
				effects := 1
				if commits := strings.HasPrefix(strings.ToUpper(name), "COMMIT"); commits && db.Engine.Dialect == inbox.MySQL && (outcome == "error" || outcome == "panic") {
					effects = 2
				}

				testEnding(t, db, ending.end, leave, outcome == "ErrSkip", effects)
			})
		}
	}
}

func testEnding(t *testing.T, db *testdb.DB, end func(*sql.Tx, func() error) error,
	leave func() ([]*message.Message, error), skips bool, effects int,
) {
	t.Helper()

	w := newWorker(db)
	w.then = func(run int, msg *message.Message) ([]*message.Message, error) {
		if run > 1 {
			return nil, nil
		}

		tx, _ := inbox.TxFromContext(msg.Context())
		if err := end(tx, func() error { return effect(db, msg.Context()) }); db.Engine != testdb.SQLite { // which lets only the inbox commit
			require.OK(t, err)
		}

		return leave()
	}

	ib := newInbox(t, db)
	deliverUntilAcked := func() {
		for range 3 {
			err := errors.New("panicked")
			recovered(func() { _, err = deliver(ib, w.handle, delivery("e1")) })

			if err == nil {
				return
			}
		}

		t.Fatal("the event is not acked after three deliveries")
	}

	deliverUntilAcked()

	if !skips { // with ErrSkip, there is only an effect if the handler has committed it
		require.Equal(t, "effects", db.Effects(t), map[string]int{"e1": effects})
	}

	deliverUntilAcked()
	require.Equal(t, "effects", db.Effects(t), map[string]int{"e1": effects})
	requireRecorded(t, db, 1)
	requireIdle(t, db)
}

func TestWriteAfterARollbackThatOutlastsTheTimeOfTheTransaction(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, sqliteOnly, "is not committed", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db, inbox.WithTxTimeout(20*time.Millisecond)), newWorker(db)
		w.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			tx, _ := inbox.TxFromContext(msg.Context())
			if err := execAll(tx, "ROLLBACK"); err != nil { // on a busy machine, the time may already be over
				return nil, err
			}

			other, err := db.Begin()
			require.OK(t, err)
			_, err = other.Exec("DELETE FROM " + db.Table("effects") + " WHERE false") // takes the lock for writing
			require.OK(t, err)

			context.AfterFunc(msg.Context(), func() {
				time.Sleep(5 * time.Millisecond) // the inbox ends the transaction meanwhile
				_ = other.Rollback()
			})

			return nil, effect(db, msg.Context())
		}

		for range 20 {
			_, err := deliver(ib, w.handle, delivery("e1"))
			require.Equal(t, "it is acked", err == nil, false)
		}

		db.RequireOnce(t)
	})
}
