package testdb

import (
	"database/sql"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// Dump returns the raw values of every table that the database lists in the test's schema, a line for each row.
func (db *DB) Dump(t testing.TB) string {
	t.Helper()

	listing := "SELECT table_name FROM information_schema.tables WHERE table_schema = '" + db.Schema + "'"
	if db.Engine.Dialect == inbox.SQLite {
		listing = "SELECT name FROM " + db.Schema + ".sqlite_schema WHERE type = 'table'"
	}

	var dump strings.Builder

	for _, table := range db.Lines(t, listing) {
		db.dumpTable(t, &dump, table)
	}

	return dump.String()
}

func (db *DB) dumpTable(t testing.TB, dump *strings.Builder, table string) {
	t.Helper()

	rows, err := db.QueryContext(t.Context(), "SELECT * FROM "+db.Table(table))
	require.OK(t, err)

	defer rows.Close()

	columns, err := rows.Columns()
	require.OK(t, err)

	values, targets := make([]sql.NullString, len(columns)), make([]any, len(columns))
	for i := range values {
		targets[i] = &values[i]
	}

	for rows.Next() {
		require.OK(t, rows.Scan(targets...))
		dump.WriteString("\n" + table + ":")

		for _, value := range values {
			dump.WriteString(" " + strings.ReplaceAll(value.String, "\n", " "))
		}
	}

	require.OK(t, rows.Err())
}
