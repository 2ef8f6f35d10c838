package contract_test

import (
	"database/sql"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// This file writes and reads states with its own SQL, so that a fault in an engine cannot hide itself.

func (w *world) tables() []table {
	if w.db.Engine != testdb.SQLite {
		return tables
	}

	last := len(tables) - 1
	columns := tables[last].columns

	return append(slices.Clone(tables[:last]), table{"outputs", columns[:1]}, table{"waiting", columns[1:]})
}

func (in table) columnList() string {
	return `"key", ` + strings.ReplaceAll(strings.Join(in.columns, ", "), "outputs.", "")
}

func (w *world) sql(statement string) string { return w.Fill(w.store.Tables, statement) }

func (w *world) exec(statement string) { w.db.Exec(w.t, w.sql(statement)) }

func (w *world) arrange() {
	statements := []string{"DELETE FROM {upkeep}"}

	for _, in := range w.tables() {
		statements = append(statements, "DELETE FROM {"+in.name+"}")

		for _, e := range w.events {
			if e.has(in.columns[0]) {
				statements = append(statements, w.insert(in, e))
			}
		}
	}

	w.exec(strings.Join(statements, ";"))
}

func (w *world) insert(in table, e event) string {
	columns := in.columnList()

	values := []string{w.keyLiteral(e.key)}
	for _, column := range in.columns {
		values = append(values, w.literal(column, e.state[column]))
	}

	if in.name == "ledger" {
		columns += ", consumer, source, event_id, event_type"
		values = append(values, "'', '', '', ''")
	}

	return fmt.Sprintf("INSERT INTO {%s} (%s) VALUES (%s)", in.name, columns, strings.Join(values, ", "))
}

// recordFirst returns a statement that adds the first event to the ledger.
func (w *world) recordFirst(words string) string {
	return w.insert(tables[0], event{parse(w.t, words), w.events[0].key})
}

// update returns a statement that changes the busy event.
func (w *world) update(table, words string) string {
	var assignments []string
	for column, value := range parse(w.t, words) {
		assignments = append(assignments, column+" = "+w.literal(column, value))
	}

	e := w.events[slices.IndexFunc(w.events, func(e event) bool { return e.has("busy") })]

	return fmt.Sprintf(`UPDATE {%s} SET %s WHERE "key" = %s`, table, strings.Join(assignments, ", "), w.keyLiteral(e.key))
}

func isFlag(column string) bool { return column == "requeued" || column == "rejected" }

func isName(column string) bool { return column == "owner" || column == "queue" }

func isTime(column string) bool {
	return strings.HasSuffix(column, "_at") || column == "not_before" || column == "waits_since"
}

func (w *world) literal(column, value string) string {
	switch {
	case isFlag(column):
		return strconv.FormatBool(value != "")
	case value == "":
		return "NULL"
	case isName(column):
		return w.keyLiteral(names[value])
	case isTime(column):
		return w.timeLiteral(column, w.time(value))
	default:
		return "'" + value + "'"
	}
}

func (w *world) keyLiteral(key identity.Key) string {
	if w.db.Engine == testdb.PGX {
		return "'" + key.String() + "'"
	}

	return "X'" + key.Hex() + "'"
}

func (w *world) time(word string) time.Time {
	if word == "never" {
		return store.Never.Time()
	}

	return w.now.Add(hours[word] * time.Hour)
}

func (w *world) timeLiteral(column string, at time.Time) string {
	inLedger := slices.Contains(tables[0].columns, column)

	switch {
	case w.db.Engine == testdb.PGX:
		return at.Format("'2006-01-02 15:04:05.000Z07'")
	case w.db.Engine == testdb.SQLite && !inLedger:
		return strconv.FormatInt(at.UnixMilli(), 10)
	default:
		return at.Format("'2006-01-02 15:04:05.000'")
	}
}

func (w *world) read() map[identity.Key]state {
	states := map[identity.Key]state{}
	for _, e := range w.events {
		states[e.key] = state{}
	}

	for _, in := range w.tables() {
		w.readTable(in, states)
	}

	return states
}

func (w *world) readTable(in table, states map[identity.Key]state) {
	rows, err := w.db.Query(w.sql("SELECT " + in.columnList() + " FROM {" + in.name + "}"))
	require.OK(w.t, err)

	defer rows.Close()

	var key identity.Key

	values := make([]sql.NullString, len(in.columns))

	targets := []any{&key}
	for i := range values {
		targets = append(targets, &values[i])
	}

	for rows.Next() {
		require.OK(w.t, rows.Scan(targets...))

		for i, column := range in.columns {
			states[key][column] += w.word(column, values[i].String) // so that a second step shows
		}
	}

	require.OK(w.t, rows.Err())
}

// word is the reverse of literal.
func (w *world) word(column, value string) string {
	switch {
	case value == "", isFlag(column) && (value == "0" || value == "false"):
		return ""
	case isFlag(column):
		return "true"
	case isTime(column):
		return w.timeWord(value)
	case isName(column):
		for name, key := range names {
			if value == key.String() || value == string(key[:]) {
				return name
			}
		}
	}

	return strings.ReplaceAll(value, " ", "_")
}

func (w *world) timeWord(value string) string {
	at, err := time.Parse(time.RFC3339, value)
	if err != nil {
		milliseconds, _ := strconv.ParseInt(value, 10, 64)
		at = time.UnixMilli(milliseconds)
	}

	// East of Greenwich, store.Never is in a year that cannot be parsed.
	if at.Equal(store.Never.Time()) || strings.HasPrefix(value, "10000-") {
		return "never"
	}

	for word := range hours {
		if at.Sub(w.time(word)).Abs() < time.Hour/2 {
			return word
		}
	}

	return value
}
