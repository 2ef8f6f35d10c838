package sqlite

import (
	"context"
	"database/sql"
	"embed"
	"errors"
	"fmt"
	"strings"

	"github.com/watermill-inbox/inbox/internal/store"
)

//go:embed migrations/*.sql
var files embed.FS

// Migrations returns those in the files.
func (Engine) Migrations(t store.Tables, _ []store.Range) ([][]string, error) {
	return store.ReadMigrations(files, "migrations", t.Fill)
}

// LockMigrations waits for other writers, but only if there is something to do. SQLite does not let a transaction wait that has
// read, so it begins again.
func (e Engine) LockMigrations(ctx context.Context, tx *store.Tx) error {
	all, err := e.Migrations(tx.Tables, nil)
	if err != nil {
		return err
	}

	version, complete, err := e.Applied(ctx, tx)
	if err == nil && (version < len(all) || !complete) {
		_, err = tx.Exec(ctx, `ROLLBACK; BEGIN IMMEDIATE`)
	}

	return err
}

// Applied looks in the schema table first.
func (Engine) Applied(ctx context.Context, tx *store.Tx) (version int, complete bool, err error) {
	var versions bool

	all := tx.Tables.All()
	err = tx.Each(ctx, func(rows *sql.Rows) error { return rows.Scan(&complete, &versions) },
		`SELECT count(*) = ?2, COALESCE(max(name = ?3 COLLATE NOCASE), false) FROM {schema}.sqlite_master
		WHERE type = 'table' AND name COLLATE NOCASE IN (SELECT {0} FROM json_each(?1) AS r)`,
		list(all, func(name string) []string { return []string{name} }), len(all), all[len(all)-1])
	if err == nil && versions {
		version, err = store.Get[int](ctx, tx, `SELECT COALESCE(max(version), 0) FROM {migrations}`)
	}

	return version, complete, err
}

// Probe has every table planned with all of its columns and its key.
func (Engine) Probe(ctx context.Context, tx *store.Tx) error {
	for _, table := range [][3]string{
		{"{ledger}", "key", "received_at, processed_at, consumer, source, event_id, event_type"},
		{"{outputs}", "key", "messages"},
		{"{payloads}", "key", "queue, ordering_key, due_at, owner, lease, attempts, dead_at, last_error, requeued, not_before, rejected, message"},
		{"{steps}", "key, step", "result, made_at"},
		{"{upkeep}", "duty", "owner, ends_at, succeeded_at, failed_at, last_error"},
	} {
		_, err := tx.Exec(ctx, fmt.Sprintf(`EXPLAIN INSERT INTO %[1]s (%[2]s, %[3]s) SELECT %[2]s, %[3]s FROM %[1]s WHERE true ON CONFLICT (%[2]s) DO NOTHING`,
			table[0], table[1], table[2]))
		if err != nil {
			return err
		}
	}

	return nil
}

// ProbeWrites does not wait for another writer, which proves that writing works.
func (e Engine) ProbeWrites(ctx context.Context, tx *store.Tx) error {
	before, err := busyTimeout(ctx, tx)
	if err != nil {
		return err
	}

	if err = setBusyTimeout(ctx, tx, 1); err == nil {
		_, err = tx.Exec(ctx, `INSERT INTO {ledger} (key) SELECT NULL WHERE false`)
	}

	if e.ClassifyError(err) == store.Conflict {
		err = nil
	}

	return errors.Join(err, setBusyTimeout(context.WithoutCancel(ctx), tx, before))
}

// Inboxes looks for tables with a side table for the upkeep, in the main database.
func (Engine) Inboxes(ctx context.Context, tx *store.Tx) ([]string, error) {
	names, err := store.Get[string](ctx, tx, `SELECT COALESCE(group_concat(name, ' '), '') FROM (SELECT name FROM sqlite_master AS t
		WHERE type = 'table' AND EXISTS (SELECT 1 FROM sqlite_master AS s WHERE s.type = 'table' AND s.name = t.name || '_upkeep')
		ORDER BY name)`)

	return strings.Fields(names), err
}
