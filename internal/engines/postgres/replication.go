package postgres

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A commit can be visible before a synchronous standby has it, and a failover would then lose it. These methods wait
// for the standby, so that no message is acked while its commit could still be lost; see [store.Replicator].

var _ store.Replicator = Engine{}

// isReplicated is true if commits wait for a standby. Statements that find duplicates return it, which saves a round
// trip.
const isReplicated = `current_setting('synchronous_standby_names') <> ''`

// TouchRecord makes the transaction's commit wait for the standby, by taking the weakest lock on the event's row. A
// commit waits only if its transaction has written to the WAL. A row lock writes to the WAL without creating a row
// version or blocking a handler, and logical decoding does not see it.
func (Engine) TouchRecord(ctx context.Context, tx *store.Tx, key identity.Key) error {
	n, err := tx.Exec(ctx, `SELECT true FROM {ledger} WHERE key = $1 FOR KEY SHARE`, key.String())
	if err == nil && n == 0 { // the record was purged, but the transaction's other events still need the wait
		err = tx.Run(ctx, touchAnyRecord)
	}

	return err
}

const touchAnyRecord = `SELECT true FROM {ledger} ORDER BY key DESC LIMIT 1 FOR KEY SHARE SKIP LOCKED`

// AwaitStandby locks any record in a transaction of its own, whose commit waits for the standby. The standby receives
// the WAL in order, so it then has every earlier commit.
func (Engine) AwaitStandby(ctx context.Context, tx *store.Tx) error {
	var replicated bool

	err := tx.Conn.QueryRowContext(ctx, `SELECT `+isReplicated).Scan(&replicated)
	if err == nil && replicated {
		_, err = tx.Conn.ExecContext(ctx, tx.Tables.Fill(touchAnyRecord))
	}

	return err
}
