package store

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Diagnostics are the queries of the doctor. They change nothing.
type Diagnostics interface {
	// DurabilityRisks returns the settings with which a crash or a rollback breaks a guarantee. A risk is named after its setting.
	DurabilityRisks(ctx context.Context, tx *Tx) ([]SchemaRisk, error)
	// OverdueMessages returns the first message of each queue in which no lease is running, if it has been due for longer than age.
	OverdueMessages(ctx context.Context, tx *Tx, age time.Duration) ([]identity.Key, error)
}

// OutboxDiagnostics is implemented by engines on which a restored outbox can stop working.
type OutboxDiagnostics interface {
	// OutboxRisks returns a risk if watermill-sql's subscriber would skip messages.
	OutboxRisks(ctx context.Context, tx *Tx) ([]SchemaRisk, error)
}

// RiskQuery detects a risk.
type RiskQuery struct {
	Name    string
	Query   string // returns a text for each offending value or table
	Problem string // its %s stands for these texts
	Fix     string
}

// FindRisks returns a risk for each query that returns rows.
func FindRisks(ctx context.Context, tx *Tx, queries []RiskQuery) (risks []SchemaRisk, err error) {
	for _, q := range queries {
		found, err := Rows(ctx, tx, ScanValue[string], q.Query)
		if err != nil {
			return nil, fmt.Errorf("checking %s: %w", q.Name, err)
		}

		if len(found) > 0 {
			risks = append(risks, SchemaRisk{Name: q.Name, Problem: fmt.Sprintf(q.Problem, identity.Printable(strings.Join(found, ", "))), Fix: q.Fix})
		}
	}

	return risks, nil
}

// SchemaRisk is a dangerous setting of the tables.
type SchemaRisk struct {
	Name, Problem, Fix string
}
