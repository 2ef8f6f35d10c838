package store

import (
	"context"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"
)

// Schema creates, migrates and checks the tables of an inbox.
type Schema struct {
	Migrator

	db *DB
}

// ReadMigrations reads the statements in each file NNN_name.sql of a folder. They lead from one version of the tables to the next, and
// record that, too. Each ends with a semicolon at the end of a line; pgx refuses several at once.
func ReadMigrations(files fs.FS, folder string, fill func(string) string) ([][]string, error) {
	entries, err := fs.ReadDir(files, folder) // sorted by name
	if err != nil {
		return nil, err
	}

	migrations := make([][]string, len(entries))

	for i, entry := range entries {
		text, err := fs.ReadFile(files, path.Join(folder, entry.Name()))
		if err != nil {
			return nil, err
		}

		migrations[i] = strings.Split(strings.TrimSuffix(strings.TrimSpace(fill(string(text))), ";"), ";\n\n")
	}

	return migrations, nil
}

// migrations returns all migrations, with partitions around now if the ledger is to have them.
func migrations(e Migrator, t Tables, period time.Duration) ([][]string, error) {
	if period == 0 {
		return e.Migrations(t, nil)
	}

	return e.Migrations(t, t.RangesAround(time.Now(), period))
}

// DDL returns the SQL of all migrations, for people who run it by hand.
func DDL(e Engine, t Tables, period time.Duration) (string, error) {
	all, err := migrations(e, t, period)

	return text(after(0, all)), err
}

// after returns the statements that lead on from a version, which may be newer than this library.
func after(version int, migrations [][]string) []string {
	return slices.Concat(migrations[min(version, len(migrations)):]...)
}

func text(statements []string) string {
	if len(statements) == 0 {
		return ""
	}

	return strings.Join(statements, ";\n\n") + ";\n"
}

// Migrate applies the migrations that the tables lack, and reports whether there were no tables.
func (s *Schema) Migrate(ctx context.Context) (first bool, err error) {
	err = s.db.Read(ctx, func(tx *Tx) error { // several processes do this at once: the engine's lock is what counts
		if err := s.db.Engine.Unlimit(ctx, tx); err != nil { // of a large table, a migration takes long
			return err
		}

		if err := s.LockMigrations(ctx, tx); err != nil {
			return err
		}

		applied, _, pending, err := s.pendingStatements(ctx, tx)
		if err != nil {
			return err
		}

		first = applied == 0

		for _, statement := range pending {
			if _, err := tx.SQL.ExecContext(ctx, statement); err != nil {
				return fmt.Errorf("%.60q: %w", statement, err)
			}
		}

		if err := s.Probe(ctx, tx); err != nil {
			return fmt.Errorf("a table of that name is not an inbox's: %w", err)
		}

		return nil
	})

	return first, err
}

// pendingStatements returns the version of the tables, the newest known one, and the statements that lead there. If a table was
// dropped, these are all statements, which can be repeated. Only a new ledger gets its partitions here.
func (s *Schema) pendingStatements(ctx context.Context, tx *Tx) (applied, known int, statements []string, err error) {
	period := s.db.Settings.Period

	if engine, ok := s.db.Engine.(Partitioner); ok && period > 0 {
		exists, err := engine.HasLedger(ctx, tx)
		if err != nil {
			return 0, 0, nil, err
		}

		if exists {
			period = 0
		}
	}

	all, err := migrations(s.Migrator, s.db.Tables, period)
	if err != nil {
		return 0, 0, nil, err
	}

	applied, complete, err := s.Applied(ctx, tx)
	from := applied

	if !complete {
		from = 0
	}

	return applied, len(all), after(from, all), err
}

// Pending returns the version of the tables, the newest known one, and the SQL that leads there.
func (s *Schema) Pending(ctx context.Context) (applied, known int, pending string, err error) {
	err = s.db.Read(ctx, func(tx *Tx) (err error) {
		var statements []string

		applied, known, statements, err = s.pendingStatements(ctx, tx)
		pending = text(statements)

		return err
	})

	return applied, known, pending, err
}

// InboxNames returns the names of all inboxes in the database.
func (s *Schema) InboxNames(ctx context.Context) (names []string, err error) {
	err = s.db.Read(ctx, func(tx *Tx) error {
		names, err = s.Inboxes(ctx, tx)

		return err
	})

	return names, err
}

// CheckMigrated returns ErrNotMigrated if tables are missing or outdated. It only reads, so it does not wait for writers.
func (s *Schema) CheckMigrated(ctx context.Context) error {
	return s.db.Read(ctx, func(tx *Tx) error { return s.Probe(ctx, tx) })
}

// Ready is CheckMigrated, and also fails if the ledger cannot be written.
func (s *Schema) Ready(ctx context.Context) error {
	return s.db.Read(ctx, func(tx *Tx) error {
		if err := s.Probe(ctx, tx); err != nil {
			return err
		}

		return s.ProbeWrites(ctx, tx)
	})
}

// Migrator creates an engine's tables.
type Migrator interface {
	// Migrations returns all versions of the tables, each with the statements that lead to it from the one before. They can
	// be repeated. With ranges, the ledger is created with these partitions.
	Migrations(t Tables, ranges []Range) ([][]string, error)
	// LockMigrations keeps other processes from migrating until the transaction ends.
	LockMigrations(ctx context.Context, tx *Tx) error
	// Applied returns the version of the tables, 0 if there are none, and whether all of them exist.
	Applied(ctx context.Context, tx *Tx) (version int, complete bool, err error)
	// Probe fails unless the tables have all columns and keys. It neither writes nor waits for writers.
	Probe(ctx context.Context, tx *Tx) error
	// ProbeWrites fails unless the ledger can be written. It writes nothing, and waits for no other writer.
	ProbeWrites(ctx context.Context, tx *Tx) error
	// Inboxes returns the names of all inboxes in the database, in the form of [ParseTables].
	Inboxes(ctx context.Context, tx *Tx) ([]string, error)
}
