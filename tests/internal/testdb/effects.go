package testdb

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// OpenWithEffects is [Open] followed by [DB.EffectsTable].
func OpenWithEffects(t testing.TB, e Engine) *DB {
	t.Helper()

	db := Open(t, e)
	db.EffectsTable(t)

	return db
}

// EffectsTable creates a table (event text, note text) that handlers write their effects to, and returns its name for
// use in statements. It has no unique constraint, so an effect that happens twice is two rows.
func (db *DB) EffectsTable(t testing.TB) string {
	t.Helper()

	name, text := db.Table("effects"), "text"
	if db.Engine.Dialect == inbox.MySQL { // where a text has up to 64 kB, and ignores case
		text = "longtext COLLATE utf8mb4_bin"
	}

	db.Exec(t, fmt.Sprintf("CREATE TABLE %s (event %[2]s NOT NULL, note %[2]s DEFAULT (''))", name, text))

	return name
}

// InsertEffect returns the statement that writes an effect. Its only argument is the event.
func (db *DB) InsertEffect() string {
	return db.Bind("INSERT INTO " + db.Table("effects") + " (event) VALUES ($1)")
}

// Execer is a transaction, a connection or a pool.
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// WriteEffect writes an effect for an event through target.
func (db *DB) WriteEffect(ctx context.Context, target Execer, event string) error {
	_, err := target.ExecContext(ctx, db.InsertEffect(), event)

	return err
}

// WriteEffectInTx writes an effect for an event through the transaction in a handler's context.
func (db *DB) WriteEffectInTx(ctx context.Context, event string) error {
	tx, ok := inbox.TxFromContext(ctx)
	if !ok {
		return errors.New("the handler has no transaction")
	}

	return db.WriteEffect(ctx, tx, event)
}

// Effects returns the number of rows in the effects table for each event.
func (db *DB) Effects(t testing.TB) map[string]int {
	t.Helper()

	rows, err := db.QueryContext(context.Background(), "SELECT event, count(*) FROM "+db.Table("effects")+" GROUP BY event")
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()

	counts := make(map[string]int)

	for rows.Next() {
		var (
			event string
			n     int
		)
		if err := rows.Scan(&event, &n); err != nil {
			t.Fatal(err)
		}

		counts[event] = n
	}

	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}

	return counts
}

// RequireOnce fails the test unless each of these events has exactly one effect, and no other event has any.
func (db *DB) RequireOnce(t testing.TB, events ...string) {
	t.Helper()

	counts := db.Effects(t)

	var wrong []string
	for _, event := range events {
		if counts[event] != 1 {
			wrong = append(wrong, fmt.Sprintf("%s: %d", event, counts[event]))
		}

		delete(counts, event)
	}

	for event, n := range counts {
		wrong = append(wrong, fmt.Sprintf("unexpected %s: %d", event, n))
	}

	if len(wrong) > 0 {
		t.Fatalf("effects that are not exactly one: %s", strings.Join(wrong, ", "))
	}
}

// AwaitOnce is [DB.AwaitEmptyQueue] followed by [DB.RequireOnce].
func (db *DB) AwaitOnce(t testing.TB, events ...string) {
	t.Helper()
	db.AwaitEmptyQueue(t)
	db.RequireOnce(t, events...)
}

// AwaitEffects is like AwaitOnce for events that no subscriber has stored. It waits until there are that many effects.
func (db *DB) AwaitEffects(t testing.TB, events ...string) {
	t.Helper()
	require.Eventually(t, "all effects", func() bool { return len(db.Effects(t)) >= len(events) })
	db.RequireOnce(t, events...)
}
