package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/watermill-inbox/inbox"
)

// migrationFormat describes the files of a migration tool. There are no down migrations: dropping the tables would make
// the service handle redelivered events again.
type migrationFormat struct {
	extension, header string
	statement         string // a format for fmt
}

var migrationFormats = map[string]migrationFormat{
	"goose":          {".sql", "-- +goose Up\n", "\n-- +goose StatementBegin\n%s;\n-- +goose StatementEnd\n"},
	"golang-migrate": {".up.sql", "", "\n%s;\n"},
}

// writeMigrationFiles writes a file for each version that the directory lacks, numbered after its last migration, and
// prints the new paths. It never changes an existing file.
func (a *app) writeMigrationFiles(tool, dir string, versions []inbox.SchemaVersion) error {
	format, ok := migrationFormats[tool]

	switch {
	case !ok:
		return usage("--format %q: want goose or golang-migrate", tool)
	case dir == "":
		return usage("--format needs --dir, the directory of your migrations")
	}

	existing, err := readMigrationDir(dir)
	if err != nil {
		return err
	}

	number := existing.last

	for _, v := range versions {
		name := fmt.Sprintf("%s_v%d%s", a.flags.table, v.Version, format.extension)
		if existing.names[name] {
			continue
		}

		text := fmt.Appendf(nil, "%s-- Version %d of the inbox's tables, written by inbox schema.\n",
			format.header, v.Version)
		for _, statement := range v.Statements {
			text = fmt.Appendf(text, format.statement, statement)
		}

		number++

		path := filepath.Join(dir, fmt.Sprintf("%0*d_%s", existing.digits, number, name))
		if err := os.WriteFile(path, text, 0o644); err != nil { // everyone may read source files
			_ = os.Remove(path) // the next run would skip a partial file

			return err
		}

		if _, err := fmt.Fprintln(a.out, path); err != nil {
			return err
		}
	}

	if number == existing.last {
		_, err = fmt.Fprintf(a.err, "nothing to do: %q has all versions\n", dir)
	}

	return err
}

// migrationDir describes the files NUMBER_NAME in a directory.
type migrationDir struct {
	names  map[string]bool
	last   uint64 // the highest number
	digits int    // the width of that number, including leading zeros
}

// readMigrationDir reads the names and numbers of the migrations in a directory. It creates a missing directory.
func readMigrationDir(path string) (migrationDir, error) {
	dir := migrationDir{names: make(map[string]bool), digits: 5}

	if err := os.MkdirAll(path, 0o755); err != nil { // everyone may read source files
		return dir, err
	}

	entries, err := os.ReadDir(path)

	for _, entry := range entries {
		digits, name, _ := strings.Cut(entry.Name(), "_")
		if number, err := strconv.ParseUint(digits, 10, 63); err == nil {
			dir.names[name] = true

			if number > dir.last {
				dir.last = number
				dir.digits = len(digits)
			}
		}
	}

	return dir, err
}
