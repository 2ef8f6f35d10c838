package postgres

// The default table is in the schema "public" for every search_path. The statements in this file let the registry tell
// the services that share it apart.

import (
	"context"
	"database/sql"

	"github.com/watermill-inbox/inbox/internal/store"
)

// ConfiguredPath resets the role and the search_path for the rest of the transaction, and returns the path's existing
// schemas. It is one statement, because a driver's hook may set a tenant before each statement.
func (Engine) ConfiguredPath(ctx context.Context, tx *store.Tx) ([]string, error) {
	return store.Rows(ctx, tx, store.ScanValue[string], `SELECT unnest(current_schemas(false))::text
		FROM set_config('role', NULL, true) AS r, set_config('search_path', NULL, true) AS p`)
}

// ServiceTables returns the tables of each of the schemas that exists. It leaves out the tables of an inbox and of the
// common migration tools, which a service leaves behind when it moves to another schema.
func (Engine) ServiceTables(ctx context.Context, tx *store.Tx, schemas []string) (map[string][]string, error) {
	type schemaTable struct {
		schema string
		table  sql.NullString
	}

	scan := func(rows *sql.Rows, t *schemaTable) error { return rows.Scan(&t.schema, &t.table) }

	found, err := store.Rows(ctx, tx, scan, `SELECT n.nspname::text, c.relname::text FROM pg_catalog.pg_namespace AS n
		LEFT JOIN pg_catalog.pg_class AS c ON c.relnamespace = n.oid AND c.relkind IN ('r', 'p')
			AND c.relname !~ '^inbox(_|$)|migrations$|^goose_db_version$|^flyway_schema_history$'
		WHERE n.nspname::text = ANY($1::text[])`, textArray(schemas)...)

	tables := make(map[string][]string)

	for _, t := range found {
		if t.table.Valid {
			tables[t.schema] = append(tables[t.schema], t.table.String)
		} else {
			tables[t.schema] = nil
		}
	}

	return tables, err
}
