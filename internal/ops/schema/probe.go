package schema

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/watermill-inbox/inbox/internal/store"
)

// CheckMigrated returns ErrNotMigrated if tables are missing or outdated. It only reads, so it does not wait for
// writers.
func (s *Schema) CheckMigrated(ctx context.Context) error {
	return s.diagnose(ctx, func(tx *store.Tx) error { return s.Probe(ctx, tx) })
}

// Ready fails if the tables are missing or outdated, as CheckMigrated does, or if the ledger cannot be written.
func (s *Schema) Ready(ctx context.Context) error {
	return s.diagnose(ctx, func(tx *store.Tx) error {
		if err := s.Probe(ctx, tx); err != nil {
			return err
		}

		return s.ProbeWrites(ctx, tx)
	})
}

// Probe fails unless the tables have all columns and keys, and the role may use them. It neither writes nor waits for
// writers.
func (s *Schema) Probe(ctx context.Context, tx *store.Tx) error {
	if err := s.checkAccess(ctx, tx, func(AccessGap) bool { return true }); err != nil {
		return err
	}

	return s.probeTables(ctx, tx)
}

func (s *Schema) probeTables(ctx context.Context, tx *store.Tx) error {
	for _, shape := range shapes {
		// A probe may need the privilege to insert, and a service's role may only read the migrations table.
		if shape.Name == "migrations" {
			continue
		}

		if err := s.ProbeTable(ctx, tx, shape); err != nil {
			return err
		}
	}

	for _, a := range s.Additions() {
		if err := s.ProbeTable(ctx, tx, a.Shape); err != nil {
			return err
		}
	}

	return nil
}

// diagnose runs check. If check fails with ErrNotMigrated, whose advice is general, diagnose inspects the tables to
// return a more specific error: that they belong to another program, are damaged, have the legacy format, or only lack
// a migration ([store.ErrPending]).
func (s *Schema) diagnose(ctx context.Context, check func(tx *store.Tx) error) error {
	err := s.db.Read(ctx, check)
	if !errors.Is(err, store.ErrNotMigrated) {
		return err
	}

	found, cause := store.Query(ctx, s.db, func(tx *store.Tx) (Catalog, error) { return s.inspectTables(ctx, tx) })

	switch {
	case errors.As(cause, new(store.SchemaError)):
		return cause
	case cause == nil && found.isLegacy():
		return store.ErrLegacy
	case cause != nil && !errors.Is(cause, store.ErrNotMigrated): // the tables may only lack a migration
		return fmt.Errorf("inspecting the tables after %q: %w", err.Error(), cause)
	case cause != nil || found.Version == 0 || !found.IsComplete():
		return err
	}

	// The newest addition that the tables lack names the version that they need.
	for _, a := range slices.Backward(s.Additions()) {
		if found.Version < a.Version {
			return fmt.Errorf("%w, from version %d to %d: %w", store.ErrPending, found.Version, a.Version, err)
		}
	}

	return s.db.Read(ctx, check) // the migration may have ended just now
}
