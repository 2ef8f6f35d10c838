package mysql

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// LockConsumer creates or locks a consumer's row, and returns the connection's schema.
func (Engine) LockConsumer(ctx context.Context, tx *store.Tx, name string) (string, error) {
	_, err := tx.Exec(ctx, `INSERT INTO {upkeep} (duty, owner) VALUES (CONCAT('consumer ', ?), REPEAT(X'00', 16))
		ON DUPLICATE KEY UPDATE ends_at = NULL`, name)
	if err != nil {
		return "", err
	}

	if tx.Shard != "" { // DATABASE() would include the shard
		return serverOf(tx).keyspace.name, nil
	}

	return store.Get[string](ctx, tx, `SELECT COALESCE(DATABASE(), '')`)
}

// UpdateConsumer replaces a consumer's settings.
func (Engine) UpdateConsumer(ctx context.Context, tx *store.Tx, row store.ConsumerRow) error {
	_, err := tx.Exec(ctx, `UPDATE {upkeep} SET last_error = ? WHERE duty = CONCAT('consumer ', ?)`, row.Settings, row.Name)

	return err
}

// ConsumerRows returns the settings of all consumers.
func (Engine) ConsumerRows(ctx context.Context, tx *store.Tx) ([]store.ConsumerRow, error) {
	return store.Rows(ctx, tx, store.ScanConsumerRow, `SELECT substr(duty, 10), COALESCE(last_error, '') FROM {upkeep} WHERE duty LIKE 'consumer %'`)
}
