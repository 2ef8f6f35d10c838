package store

import (
	"context"
	"database/sql"
)

// ConsumerStatements keep each consumer's settings in the upkeep table, which needs neither a migration nor new privileges. The
// row's duty is "consumer NAME", and last_error has the settings. As with a pause, its owner hides it from the list of duties.
type ConsumerStatements interface {
	// LockConsumer creates or locks a consumer's row. It returns the schema in which the connection finds unqualified tables.
	LockConsumer(ctx context.Context, tx *Tx, name string) (schema string, err error)
	UpdateConsumer(ctx context.Context, tx *Tx, row ConsumerRow) error
	ConsumerRows(ctx context.Context, tx *Tx) ([]ConsumerRow, error)
}

// ConsumerRow has a consumer's printable name and its encoded settings.
type ConsumerRow struct{ Name, Settings string }

// ScanConsumerRow reads the columns name and settings.
func ScanConsumerRow(rows *sql.Rows, c *ConsumerRow) error { return rows.Scan(&c.Name, &c.Settings) }
