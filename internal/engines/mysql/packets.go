package mysql

import (
	"context"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/store"
)

// maxStatementBytes is how much one statement stores, except for a single message that is larger: the server refuses
// statements above its max_allowed_packet, which is 16 MB by default on MariaDB, and 1 MB on many old servers.
const maxStatementBytes = 1 << 19

// MaxMessageSize returns the server's packet size, less a sixteenth for the rest of the statement. The server closes
// the connection when it gets a larger packet, which would look like an outage.
func (Engine) MaxMessageSize(ctx context.Context, tx *store.Tx) (bytes int, setting string, err error) {
	bytes, err = store.Get[int](ctx, tx, `SELECT @@max_allowed_packet`)
	setting = "max_allowed_packet"

	if isVitess(tx) { // a hexadecimal literal has twice the size of its value
		bytes = min(bytes, maxVitessPacket) / 2
		setting += ", of which Vitess uses half, and at most 8 MiB"
	}

	return bytes - bytes/16, setting, err
}

// checkSize returns an error if a value is larger than the server takes.
func (e Engine) checkSize(ctx context.Context, tx *store.Tx, value []byte) error {
	if len(value) <= maxStatementBytes {
		return nil
	}

	most, setting, err := e.MaxMessageSize(ctx, tx)
	if err == nil && len(value) > most {
		err = fmt.Errorf("%d bytes exceed the server's limit: raise its %s", len(value), setting)
	}

	return err
}
