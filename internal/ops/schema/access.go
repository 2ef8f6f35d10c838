package schema

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/store"
)

// AccessControl is implemented by an engine with row-level security.
type AccessControl interface {
	// AccessGaps returns the privileges and policies that the role lacks on the existing tables.
	AccessGaps(ctx context.Context, tx *store.Tx) ([]AccessGap, error)
	// CountRowSecurity counts the tables and partitions with and without row-level security.
	CountRowSecurity(ctx context.Context, tx *store.Tx) (on, off int, err error)
	// EnableRowSecurity returns a statement that enables row-level security on all tables and partitions.
	EnableRowSecurity(t store.Tables) string
	// AccessRisks returns the settings that expose the tables or break backups.
	AccessRisks(ctx context.Context, tx *store.Tx) ([]store.SchemaRisk, error)
}

// AccessGap is a missing privilege or policy.
type AccessGap struct {
	Problem string
	Fix     string // a statement for the owner of the tables
	Silent  bool   // statements succeed without finding rows

	// Table is the name of the table that lacks a policy, and Access the affected kinds of statements.
	Table  string
	Access Access
}

// Access is a set of the kinds of statements that find rows.
type Access uint8

// The kinds of access. Locking a row counts as changing it.
const (
	Read Access = 1 << iota
	Change
	Remove
)

// Needs maps each table to the access that an action needs. Its keys are the names that [store.Tables.Named] takes.
type Needs map[string]Access

// CheckPolicies fails if row-level security would make a statement of an action succeed without finding rows.
func (s *Schema) CheckPolicies(ctx context.Context, tx *store.Tx, needed Needs) error {
	return s.checkAccess(ctx, tx, func(gap AccessGap) bool {
		for table, access := range needed {
			if gap.Silent && gap.Table == tx.Tables.Named(table).Name {
				return gap.Access&(access|Read) != 0 // changing or removing a row also reads it
			}
		}

		return false
	})
}

// Risks returns missing privileges, and the settings that expose the tables or break backups. It changes nothing.
func (s *Schema) Risks(ctx context.Context) ([]store.SchemaRisk, error) {
	control, ok := s.Migrator.(AccessControl)
	if !ok {
		return nil, nil
	}

	return store.Query(ctx, s.db, func(tx *store.Tx) ([]store.SchemaRisk, error) {
		gaps, err := control.AccessGaps(ctx, tx)
		if err != nil {
			return nil, err
		}

		risks, err := control.AccessRisks(ctx, tx)
		if len(gaps) > 0 {
			risks = slices.Insert(risks, 0, summarizeGaps(gaps))
		}

		return risks, err
	})
}

func summarizeGaps(gaps []AccessGap) store.SchemaRisk {
	var problems, fixes []string

	for _, gap := range gaps {
		problems = append(problems, gap.Problem)
		fixes = append(fixes, gap.Fix)
	}

	return store.SchemaRisk{
		Name: "privileges",
		Problem: "this role cannot use the inbox's tables (see " + advice.ManualURL + "security.md): " +
			strings.Join(problems, "; "),
		Fix: "run as their owner: " + strings.Join(fixes, "; "),
	}
}

// checkAccess fails with one error that names all relevant gaps.
func (s *Schema) checkAccess(ctx context.Context, tx *store.Tx, isRelevant func(AccessGap) bool) error {
	control, ok := s.Migrator.(AccessControl)
	if !ok {
		return nil
	}

	gaps, err := control.AccessGaps(ctx, tx)

	gaps = slices.DeleteFunc(gaps, func(gap AccessGap) bool { return !isRelevant(gap) })
	if err != nil || len(gaps) == 0 {
		return err
	}

	summary := summarizeGaps(gaps)

	return fmt.Errorf("%s; %s", summary.Problem, summary.Fix)
}

// planRowSecurity returns the statement that enables row-level security, if a migration has to run it. requested says
// that the option is set. If all existing tables are protected, a new table is protected even without the option.
func (s *Schema) planRowSecurity(ctx context.Context, tx *store.Tx, found Catalog, requested bool) ([]string, error) {
	control, ok := s.Migrator.(AccessControl)
	if !ok {
		return nil, nil
	}

	on, off, err := control.CountRowSecurity(ctx, tx)
	if err != nil {
		return nil, err
	}

	allProtected := on > 0 && off == 0
	wanted := requested || allProtected

	// The counts cover only the existing tables. The migration creates any missing table without row-level security.
	needsEnabling := off > 0 || !found.IsComplete()
	if wanted && needsEnabling {
		return []string{control.EnableRowSecurity(s.db.Tables)}, nil
	}

	return nil, nil
}
