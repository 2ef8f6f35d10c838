package mysql

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
)

// ProbeTable checks that a table has its columns and indexes. It neither reads rows nor takes locks.
func (Engine) ProbeTable(ctx context.Context, tx *store.Tx, shape schema.Shape) error {
	columns := shape.Columns()
	indexes := "PRIMARY"

	switch shape.Name {
	case "ledger":
		columns = append(columns, "batch")
	case "outputs":
		indexes = "PRIMARY, waiting"
	case "payloads":
		columns = append(columns, "seq")
		indexes = "PRIMARY, message_key, key_order, blocking"
	}

	err := tx.Run(ctx,
		fmt.Sprintf(`SELECT "%s" FROM {%s} FORCE INDEX (%s) LIMIT 0`,
			strings.Join(columns, `", "`), shape.Name, indexes))
	if errorNumber(err) == indexMissing && !errors.Is(err, store.ErrNotMigrated) {
		return fmt.Errorf("%w: %w", store.ErrNotMigrated, err)
	}

	return err
}

// ProbeWrites fails unless the server accepts writes and the user may write to the tables. Its error names every
// missing privilege.
func (e Engine) ProbeWrites(ctx context.Context, tx *store.Tx) error {
	var denied []error

	for _, probe := range writeProbes {
		if err := tx.Run(ctx, probe); e.ClassifyError(err) == store.Forbidden {
			denied = append(denied, err)
		} else if err != nil {
			return err
		}
	}

	return errors.Join(denied...)
}

// writeProbes need the privileges for handling events, and change no rows.
var writeProbes = []string{
	`INSERT INTO {ledger} SELECT * FROM {ledger} WHERE false`,
	`UPDATE {ledger} SET processed_at = NULL WHERE false`,
	`INSERT INTO {outputs} SELECT * FROM {outputs} WHERE false`,
	`UPDATE {outputs} SET messages = '' WHERE false`,
	`{bounded} DELETE FROM {outputs} WHERE false`,
	`INSERT INTO {payloads} SELECT * FROM {payloads} WHERE false`,
	`UPDATE {payloads} SET owner = NULL WHERE false`,
	`{bounded} DELETE FROM {payloads} WHERE false`,
	`INSERT INTO {steps} SELECT * FROM {steps} WHERE false`,
	`INSERT INTO {upkeep} SELECT * FROM {upkeep} WHERE false`,
	`UPDATE {upkeep} SET ends_at = NULL WHERE false`,
}
