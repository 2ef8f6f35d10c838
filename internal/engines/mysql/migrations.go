package mysql

import (
	"context"
	"embed"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
)

//go:embed migrations/*.sql
var files embed.FS

// Migrations returns the embedded migrations. Each statement commits at once and can be repeated, so a process may be
// killed between any two statements.
func (e Engine) Migrations(t store.Tables, _ schema.Layout) ([]schema.Migration, error) {
	migrations, err := schema.ReadMigrations(files, func(text string) string {
		return e.Fill(t, catalogNames(t).Replace(text))
	})
	if err == nil && t.Ledger.Schema != "" {
		migrations[0].Statements = slices.Insert(migrations[0].Statements, 0,
			e.Fill(t, `CREATE DATABASE IF NOT EXISTS {schema}`))
	}

	return migrations, err
}

// catalogNames replaces the placeholders with which a migration looks the tables up in information_schema.
func catalogNames(t store.Tables) *strings.Replacer {
	database := "DATABASE()"
	if t.Ledger.Schema != "" {
		database = "'" + t.Ledger.Schema + "'"
	}

	return strings.NewReplacer("{database_name}", database, "{ledger_name}", "'"+t.Ledger.Name+"'",
		"{payloads_name}", "'"+t.Side("payloads").Name+"'", "{outputs_name}", "'"+t.Side("outputs").Name+"'")
}

// Error numbers about databases, tables, columns and indexes.
const (
	databaseMissing = 1049
	tableMissing    = 1146
	columnExists    = 1060
	indexExists     = 1061
	indexMissing    = 1176
)

// ApplyStatement runs a migration's statement. It is not an error if a concurrent migration has just added the same
// column or index.
func (Engine) ApplyStatement(ctx context.Context, tx *store.Tx, statement string) error {
	_, err := tx.SQL.ExecContext(ctx, statement)
	if errorNumber(err) == indexExists || errorNumber(err) == columnExists {
		return nil
	}

	return err
}

// AdaptStatements implements [schema.StatementAdapter] for Vitess.
func (Engine) AdaptStatements(tx *store.Tx, statements []string) (adapted []string) {
	if !isVitess(tx) {
		return statements
	}

	for _, statement := range statements {
		statement = adaptToVitess(statement)
		if statement != "" {
			adapted = append(adapted, statement)
		}
	}

	return adapted
}

// conditionalDDL matches the statement with which a migration chooses between DDL and a no-op, and captures the DDL.
// The migration then prepares, executes and deallocates that choice under the name inbox_ddl.
var conditionalDDL = regexp.MustCompile(`(?s)SET @inbox_ddl = .*'DO 0', '(.*)'\)$`)

// adaptToVitess returns the statement to run instead of a migration's statement, or "". Vitess cannot prepare DDL, so
// conditional DDL runs without its condition. Its databases are keyspaces, which SQL cannot create.
func adaptToVitess(statement string) string {
	if match := conditionalDDL.FindStringSubmatch(statement); match != nil {
		return match[1]
	}

	if strings.HasSuffix(statement, "inbox_ddl") || strings.HasPrefix(statement, "CREATE DATABASE") {
		return ""
	}

	return statement
}

// LockMigrations takes no lock, since concurrent processes may run the same statements. Except on Vitess, it refuses a
// server without JSON_TABLE or InnoDB before anything is created.
func (Engine) LockMigrations(ctx context.Context, tx *store.Tx) error {
	if isVitess(tx) {
		return nil
	}

	engines, err := store.Get[int](ctx, tx,
		`SELECT COUNT(*) FROM JSON_TABLE('[1]', '$[*]' COLUMNS (n INT PATH '$')) AS r
		JOIN information_schema.ENGINES AS e ON e.SUPPORT IN ('YES', 'DEFAULT') WHERE e.ENGINE = 'InnoDB'`)
	if err != nil || engines == 0 {
		err = errors.Join(errUnsupported, err)
	}

	return err
}

// Columns queries the table itself, since the server's settings decide how the catalog spells its name.
func (e Engine) Columns(ctx context.Context, tx *store.Tx, table store.Table) ([]string, error) {
	rows, err := tx.SQL.QueryContext(ctx, e.Fill(tx.Tables, `SELECT * FROM `+table.String()+` LIMIT 0`))
	if isAbsent(err) {
		return nil, nil
	}

	if err != nil {
		return nil, err
	}
	defer rows.Close()

	columns, err := rows.Columns()

	return columns, errors.Join(err, rows.Err())
}

// Versions reads the migrations table.
func (Engine) Versions(ctx context.Context, tx *store.Tx) ([]int, error) {
	return store.Rows(ctx, tx, store.ScanValue[int], `SELECT version FROM {migrations}`)
}

// isAbsent reports whether an error says that a table or its database does not exist.
func isAbsent(err error) bool {
	return errorNumber(err) == tableMissing || errorNumber(err) == databaseMissing
}

// Inboxes lists the tables that have a matching upkeep table.
func (Engine) Inboxes(ctx context.Context, tx *store.Tx) ([]string, error) {
	return store.Rows(ctx, tx, store.ScanValue[string],
		`SELECT CONCAT(CASE WHEN t.TABLE_SCHEMA = DATABASE() THEN '' ELSE CONCAT(t.TABLE_SCHEMA, '.') END, t.TABLE_NAME)
		FROM information_schema.TABLES AS t JOIN information_schema.TABLES AS s
			ON s.TABLE_SCHEMA = t.TABLE_SCHEMA AND s.TABLE_NAME = CONCAT(t.TABLE_NAME, '_upkeep')
		ORDER BY t.TABLE_SCHEMA <> DATABASE(), t.TABLE_SCHEMA, t.TABLE_NAME`)
}

// Additions returns the columns that later migrations add to the ledger and the outputs.
func (Engine) Additions() []schema.Addition { return schema.Additions("ledger", "outputs") }
