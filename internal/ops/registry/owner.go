package registry

// This file decides whether two processes are different services. On PostgreSQL, the default table is the same for
// every search_path, so services with equal consumers' names would take each other's events. ownership.go applies
// the decision.

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/store"
)

// pathEngine is an engine whose default table does not depend on the schemas that a service uses.
type pathEngine interface {
	// ConfiguredPath returns the existing schemas in the search path of a new session, whatever a hook has set since.
	// It also resets the role, so the transaction must not use the inbox's tables afterwards.
	ConfiguredPath(ctx context.Context, tx *store.Tx) ([]string, error)
	// ServiceTables returns the tables of each of the schemas that exists, without those that any service may have.
	ServiceTables(ctx context.Context, tx *store.Tx, schemas []string) (map[string][]string, error)
	// NamedNotes returns the existing notes with these names.
	NamedNotes(ctx context.Context, tx *store.Tx, names []string) ([]store.Note, error)
	// LockNotes is LockNote for distinct names in one statement, and returns the notes.
	LockNotes(ctx context.Context, tx *store.Tx, names []string) ([]store.Note, error)
}

// owner is the service that runs a consumer in the default table. It is a part of the consumer's [record].
type owner struct {
	Program string   `json:"program"`
	Path    []string `json:"path"` // see ConfiguredPath
}

func (o owner) equals(other owner) bool {
	return o.Program == other.Program && slices.Equal(o.Path, other.Path)
}

// ownerFor returns the owner with which a service must be compared. A record without an owner has only the schema of a
// message's connection. That may be a tenant's schema from a hook, so the same program in the default schema may have
// written the record.
func (r record) ownerFor(service owner, defaultSchema string) owner {
	switch {
	case r.Owner != nil:
		return *r.Owner
	case r.Program == service.Program && slices.Index(service.Path, defaultSchema) == 0:
		return service
	default:
		return owner{Program: r.Program, Path: []string{r.Schema}}
	}
}

// catalogue has the result of ServiceTables.
type catalogue map[string][]string

// isRival reports whether a service has other data than the owner of a consumer. Otherwise the service may be that
// owner with a new search path, and succeeds it.
func (c catalogue) isRival(service, previous owner) bool {
	if !c.hasFirstSchema(previous) || !c.hasFirstSchema(service) { // as after a test that has dropped its schema
		return false
	}

	if service.Program != previous.Program {
		return c.home(service) != c.home(previous)
	}

	ours := c.resolve(service)
	theirs := c.resolve(previous)

	for table, schema := range ours {
		if twin, exists := theirs[table]; exists && twin != schema {
			return true
		}
	}

	return len(ours) == 0 && len(theirs) > 0 // a tenant whose tables are still to be created
}

func (c catalogue) hasFirstSchema(o owner) bool {
	if len(o.Path) == 0 {
		return false
	}

	_, exists := c[o.Path[0]]

	return exists
}

// home returns the first schema of a service that has tables, or else its first schema.
func (c catalogue) home(o owner) string {
	first := slices.IndexFunc(o.Path, func(schema string) bool { return len(c[schema]) > 0 })

	return o.Path[max(first, 0)]
}

// resolve returns the schema in which a service finds each unqualified name of a table.
func (c catalogue) resolve(o owner) map[string]string {
	schemas := make(map[string]string)

	for _, schema := range slices.Backward(o.Path) {
		for _, table := range c[schema] {
			schemas[table] = schema
		}
	}

	return schemas
}

// sharedTableFix is the remedy for two rivals.
var sharedTableFix = advice.SharedTable.Clause() + "; see " + advice.Link("shared-table")

// Rivalries returns a risk for each consumer that two services have run in the default table, if the database's
// connection has the schema of one of them. It lets an operator see the refusal before a service meets it.
func (r *Registry) Rivalries(ctx context.Context) (risks []store.SchemaRisk, err error) {
	engine, hasPaths := r.db.Engine.(pathEngine)

	defaultTable := store.Table{Schema: r.db.Engine.DefaultSchema(), Name: store.DefaultTable}
	if !hasPaths || r.db.Tables.Ledger != defaultTable {
		return nil, nil
	}

	stored, _, err := r.read(ctx)
	if err != nil {
		return nil, err
	}

	for _, name := range slices.Sorted(maps.Keys(stored)) {
		earlier, later, isShared := stored[name].Conflict.parties()
		if !isShared {
			continue
		}

		isAtRisk, err := r.isAtRisk(ctx, engine, stored[name].Owner, earlier, later)
		if err != nil {
			return nil, err
		}

		if isAtRisk {
			problem := fmt.Sprintf("consumer %q %s; without WithTable, only one of them can start",
				name, stored[name].Conflict.Problem)
			risks = append(risks, store.SchemaRisk{Name: "shared-table", Problem: problem, Fix: sharedTableFix})
		}
	}

	return risks, nil
}

// isAtRisk reports whether two services are rivals, and the connection belongs to a rival that is not yet the owner.
// current may be nil.
func (r *Registry) isAtRisk(ctx context.Context, engine pathEngine, current *owner, a, b owner) (bool, error) {
	return store.Query(ctx, r.db, func(tx *store.Tx) (bool, error) {
		tables, err := engine.ServiceTables(ctx, tx, slices.Concat(a.Path, b.Path))
		if err != nil {
			return false, err
		}

		path, err := engine.ConfiguredPath(ctx, tx)
		if err != nil || len(path) == 0 {
			return false, err
		}

		isParty := path[0] == a.Path[0] || path[0] == b.Path[0]
		isOwner := current != nil && slices.Equal(current.Path, path)

		return isParty && !isOwner && catalogue(tables).isRival(b, a), nil
	})
}
