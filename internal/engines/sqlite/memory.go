package sqlite

import (
	"context"
	"database/sql"

	"github.com/watermill-inbox/inbox/internal/store"
)

var _ store.MemoryEngine = Engine{}

// IsInMemory reports whether the main database, which is listed first, has no file name. The pragma takes no lock.
func (Engine) IsInMemory(ctx context.Context, conn *sql.Conn) bool {
	var number, name, file string

	err := conn.QueryRowContext(ctx, `PRAGMA database_list`).Scan(&number, &name, &file)

	return err == nil && file == ""
}
