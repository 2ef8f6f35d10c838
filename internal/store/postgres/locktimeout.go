package postgres

import (
	"context"
	"strconv"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

// SetLockTimeout limits each wait for a lock until the transaction ends.
func (Engine) SetLockTimeout(ctx context.Context, tx *store.Tx, timeout time.Duration) error {
	_, err := tx.SQL.ExecContext(ctx, "SET LOCAL lock_timeout = "+strconv.FormatInt(timeout.Milliseconds(), 10))

	return err
}
