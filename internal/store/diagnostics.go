package store

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Diagnostics are the read-only queries of package doctor.
type Diagnostics interface {
	// DurabilityQueries find the settings under which a crash or a rollback breaks a guarantee. Each query is named
	// after its setting.
	DurabilityQueries() []RiskQuery
	// OverdueMessages returns the first message of each queue without a running lease, if that message has been due for
	// longer than age.
	OverdueMessages(ctx context.Context, tx *Tx, age time.Duration) ([]identity.Key, error)
	// CountKeysFrom counts the records whose keys are at least from, up to limit.
	CountKeysFrom(ctx context.Context, tx *Tx, from identity.Key, limit int) (int, error)
	// LatestUntimedSources returns the source of each event without a time among the latest events. The number of rows
	// that it reads does not depend on the table's size.
	LatestUntimedSources(ctx context.Context, tx *Tx, latest int) ([]string, error)
}

// OutboxDiagnostics is implemented by engines on which watermill-sql sorts messages by transaction id.
type OutboxDiagnostics interface {
	// OutboxRisks returns a risk if watermill-sql's subscriber would skip messages.
	OutboxRisks(ctx context.Context, tx *Tx) ([]SchemaRisk, error)
	// UnorderedOutboxes returns watermill-sql's message tables that lack the trigger of docs/watermill-sql.md.
	UnorderedOutboxes(ctx context.Context, tx *Tx) ([]string, error)
}

// RiskQuery is a query that detects a risk, with the texts that describe the risk.
type RiskQuery struct {
	Name    string
	Query   string // returns a text for each offending value or table
	Problem string // a format whose %s is replaced by the query's results
	Fix     string
}

// SchemaRisk is a dangerous setting of the tables.
type SchemaRisk struct {
	Name, Problem, Fix string
}
