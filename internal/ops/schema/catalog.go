package schema

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Before Migrate changes anything, it makes sure that it understands the existing tables. [ReadCatalog] reads their
// columns and their recorded version into a [Catalog], and validate compares these with what is expected:
//
//   - Tables of the current format have the columns in shapes, and those of each [Addition] up to their version.
//   - Tables of the legacy format, which Migrate converts, have the column lane, and may lack the columns in
//     addedSinceLegacy.
//
// Tables that fit neither format are refused, whereas Migrate creates the tables that are missing.

// Shape lists the columns that a table has on every engine, separated by commas.
type Shape struct {
	Name        string // "ledger", or the suffix of a side table
	Key, Others string // the columns of the unique key, and the remaining columns
}

var shapes = []Shape{
	{"ledger", "key", "received_at, processed_at, consumer, source, event_id, event_type"},
	{"outputs", "key", "messages"},
	{"payloads", "key", "queue, ordering_key, due_at, owner, lease, attempts, dead_at, last_error, " +
		"requeued, not_before, rejected, message"},
	{"steps", "key, step", "result, made_at"},
	{"upkeep", "duty", "owner, ends_at, succeeded_at, failed_at, last_error"},
	{"migrations", "version", "applied_at"},
}

// Addition is a group of columns that a later migration adds at once. Their table depends on the engine.
type Addition struct {
	Shape

	Version int
}

// Additions returns all additions in the order of their versions. forEvents and forOutputs name the tables to which the
// engine adds the new columns of events and of outputs.
func Additions(forEvents, forOutputs string) []Addition {
	return []Addition{
		{Shape{forEvents, "key", "fingerprint"}, 8},
		{Shape{forOutputs, "key", "stamp, waits_since, last_error"}, 9},
	}
}

// addedSinceLegacy has the columns that the conversion adds to tables of the legacy format, see [Converter].
var addedSinceLegacy = map[string][]string{
	"payloads": {"ordering_key", "requeued", "not_before", "rejected"},
	"upkeep":   {"succeeded_at", "failed_at", "last_error"},
}

// Columns returns the names of all columns.
func (s Shape) Columns() []string { return strings.Split(s.Key+", "+s.Others, ", ") }

// Catalog describes the tables that exist under the names of an inbox.
type Catalog struct {
	// Version is the highest recorded version, or 0 if there is none. If the columns of an [Addition] have been
	// dropped, it is the version before that addition.
	Version int

	columns   map[string][]string // by [Shape].Name
	additions []Shape             // the additions of which at least one column exists
}

// ReadCatalog reads the columns of the tables and their version.
func ReadCatalog(ctx context.Context, tx *store.Tx, e Migrator) (c Catalog, err error) {
	c.columns = make(map[string][]string)

	for _, shape := range shapes {
		c.columns[shape.Name], err = e.Columns(ctx, tx, tx.Tables.Named(shape.Name))
		if err != nil {
			return c, err
		}
	}

	if c.isLegacy() {
		c.columns["passes"], err = e.Columns(ctx, tx, tx.Tables.Side("passes"))
		if err != nil {
			return c, err
		}
	}

	if !c.HasColumn("migrations", "version") || !c.HasColumn("migrations", "applied_at") {
		return c, nil
	}

	versions, err := e.Versions(ctx, tx)
	for _, version := range versions {
		c.Version = max(c.Version, version, -version) // migration 9 is recorded as -9
	}

	if err == nil && !c.isLegacy() {
		err = c.readAdditions(ctx, tx, e)
	}

	return c, err
}

// readAdditions checks that the columns of applied additions exist. If all columns of an addition were dropped, it
// lowers c.Version, which makes that migration pending again. It skips tables of a newer version, which may have moved
// the columns.
func (c *Catalog) readAdditions(ctx context.Context, tx *store.Tx, e Migrator) (err error) {
	all := e.Additions()
	if c.Version > all[len(all)-1].Version {
		return nil
	}

	for _, a := range all {
		if a.Version > c.Version {
			break
		}

		if _, isRead := c.columns[a.Name]; !isRead {
			c.columns[a.Name], err = e.Columns(ctx, tx, tx.Tables.Named(a.Name))
			if err != nil {
				return err
			}
		}

		exists := func(column string) bool { return c.HasColumn(a.Name, column) }
		if slices.ContainsFunc(strings.Split(a.Others, ", "), exists) {
			c.additions = append(c.additions, a.Shape)
		} else {
			c.Version = a.Version - 1
		}
	}

	return nil
}

// HasTable reports whether a table exists, see [store.Tables.Named].
func (c Catalog) HasTable(name string) bool { return len(c.columns[name]) > 0 }

// HasColumn reports whether a table exists and has the column.
func (c Catalog) HasColumn(table, column string) bool {
	return slices.Contains(c.columns[table], column)
}

// IsComplete reports whether all tables of the current format exist.
func (c Catalog) IsComplete() bool {
	return !slices.ContainsFunc(shapes, func(s Shape) bool { return !c.HasTable(s.Name) })
}

// isLegacy reports whether the tables have the legacy format, the only format with the column lane.
func (c Catalog) isLegacy() bool { return c.HasColumn("payloads", "lane") }

// validate fails unless the existing tables have the current or the legacy format, and the recorded version agrees.
func (c Catalog) validate(t store.Tables) error {
	if err := c.validateFormat(t); err != nil {
		return err
	}

	return c.validateColumns(t)
}

// validateFormat fails if the recorded version belongs to the other format, or if the tables mix both formats.
func (c Catalog) validateFormat(t store.Tables) error {
	payloads := t.Side("payloads")

	switch legacy := c.isLegacy(); {
	case legacy && c.Version > store.LastLegacyVersion:
		return c.unknownSchemaError(fmt.Sprintf("%s still has the legacy column lane", payloads),
			fmt.Sprintf("delete the versions above %d from %s", store.LastLegacyVersion, t.Side("migrations")))
	case legacy && c.Version > 0 && !store.IsLegacyVersion(c.Version):
		found := fmt.Sprintf("%s has the column lane, which belongs to versions 3 to %d",
			payloads, store.LastLegacyVersion)

		return c.unknownSchemaError(found, undoChanges)
	case !legacy && store.IsLegacyVersion(c.Version):
		return c.unknownSchemaError(fmt.Sprintf("%s lacks the column lane of that version", payloads), undoChanges)
	case legacy:
		for _, column := range []string{"ordering_key", "not_before", "rejected"} {
			if c.HasColumn("payloads", column) {
				found := fmt.Sprintf("%s has both the legacy column lane and the newer column %s", payloads, column)

				return c.unknownSchemaError(found, undoChanges)
			}
		}
	}

	return nil
}

// validateColumns fails if an existing table lacks columns, other than those that the legacy conversion will add.
func (c Catalog) validateColumns(t store.Tables) error {
	for _, shape := range slices.Concat(shapes, c.additions) {
		missing := slices.DeleteFunc(shape.Columns(), func(column string) bool {
			addedByConversion := c.isLegacy() && slices.Contains(addedSinceLegacy[shape.Name], column)

			return c.HasColumn(shape.Name, column) || addedByConversion
		})
		if len(missing) == 0 || !c.HasTable(shape.Name) {
			continue
		}

		lacks := "lacks the columns " + strings.Join(missing, ", ")
		if c.Version == 0 {
			return foreignTableError(t.Named(shape.Name), "it "+lacks)
		}

		return c.unknownSchemaError(t.Named(shape.Name).String()+" "+lacks, undoChanges)
	}

	return nil
}

const undoChanges = "undo the changes that Migrate did not make or restore a backup"

func (c Catalog) unknownSchemaError(found, fix string) error {
	return store.SchemaError(fmt.Sprintf("unknown or half-converted schema: the recorded version is %d, but %s; "+
		"nothing was changed: %s, then run inbox migrate or ib.Migrate (see "+advice.ManualURL+"upgrading.md)",
		c.Version, found, fix))
}

func foreignTableError(table store.Table, reason string) error {
	return store.SchemaError(fmt.Sprintf("the table %s already exists and is not an inbox's (%s); "+
		"nothing was changed: give the inbox another name with WithTable, or with --table on the command line; "+
		"inbox import can then take over the ids of a hand-written inbox", table, reason))
}
