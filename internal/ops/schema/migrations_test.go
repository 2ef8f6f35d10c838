package schema

import (
	"io/fs"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"
)

func TestReadMigrationsSplitsStatementsAtASemicolonBeforeAnEmptyLine(t *testing.T) {
	t.Parallel()

	files := fstest.MapFS{
		"migrations/010_add_index.sql": {Data: []byte("\nCREATE INDEX ON {ledger};\n\n")},
		"migrations/001_tables.sql":    {Data: []byte("CREATE {ledger};\n\nBEGIN a;\nb; END;\n\nSELECT\n\n1;\n")},
	}

	migrations, err := ReadMigrations(files, strings.NewReplacer("{ledger}", "inbox").Replace)
	requireOK(t, err)

	if len(migrations) != 2 || migrations[0].Version != 1 || migrations[1].Version != 10 {
		t.Fatalf("got %v, want the versions 1 and 10", migrations)
	}

	requireEqual(t, migrations[0].Statements, []string{"CREATE inbox", "BEGIN a;\nb; END", "SELECT\n\n1"})
	requireEqual(t, migrations[1].Statements, []string{"CREATE INDEX ON inbox"})
}

func TestReadMigrationsRefusesAMissingFolderAndAFileWithoutANumber(t *testing.T) {
	t.Parallel()

	_, err := ReadMigrations(fstest.MapFS{}, strings.Clone)
	requireError(t, err, fs.ErrNotExist)

	_, err = ReadMigrations(fstest.MapFS{"migrations/add_index.sql": {}}, strings.Clone)
	requireError(t, err, strconv.ErrSyntax)
}

func TestScriptIsEmptyWithoutStatements(t *testing.T) {
	t.Parallel()

	if got := Script(nil); got != "" {
		t.Errorf("got %q, want an empty script", got)
	}
}

func TestExportMigrationsGuardsEveryMigrationOfAnEngineWithALegacyFormat(t *testing.T) {
	t.Parallel()

	plain, err := ExportMigrations(emptyDatabase(), tables, Layout{})
	requireOK(t, err)
	requireEqual(t, statementsAfter(0, plain), allStatements)

	guarded, err := ExportMigrations(&fakeConverter{fakeEngine: emptyDatabase()}, tables, Layout{})
	requireOK(t, err)
	requireEqual(t, statementsAfter(0, guarded), []string{"guard", "v1", "guard", "v7", "guard", "v8", "guard", "v9"})
}
