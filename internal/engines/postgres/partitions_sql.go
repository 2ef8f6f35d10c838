package postgres

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

// This file has the timeouts and placeholders that all statements on partitions share. These statements are chosen for
// their locks:
//   - ATTACH PARTITION lets consumers use the ledger, but locks the default partition. It also scans that partition,
//     unless a constraint proves that it has no rows of the period.
//   - CREATE TABLE ... PARTITION OF, DETACH and DROP lock the whole ledger exclusively.
//   - DETACH ... CONCURRENTLY does not work with a default partition.
//   - TRUNCATE locks only one partition. Nobody uses an old partition, so TRUNCATE is used to free its space.
//
// See https://www.postgresql.org/docs/current/sql-altertable.html and
// https://www.postgresql.org/docs/current/explicit-locking.html.

// lockWait limits a statement's wait for a lock, and lockTime limits a whole statement that holds a lock which others
// need. Both are short, because in PostgreSQL everybody queues behind a transaction that waits for a lock.
const (
	lockWait = 50 * time.Millisecond
	lockTime = 2 * lockWait
)

var (
	shortStatements = store.Limits{Lock: lockWait, Statement: lockTime}
	longStatements  = store.Limits{Lock: lockWait}
)

// lockAgainstMaintenance keeps other sessions from altering, attaching or vacuuming tables. It never blocks consumers,
// even while it waits. A later exclusive lock then waits only for consumers, so a short timeout suffices. PostgreSQL
// cancels an autovacuum that is in the way, but only after deadlock_timeout, a second by default. So
// lockAgainstMaintenance waits for up to a minute, and then restores the transaction's timeouts.
func lockAgainstMaintenance(ctx context.Context, tx *store.Tx, tables string) error {
	var lockTimeout, statementTimeout string

	err := tx.Each(ctx, func(rows *sql.Rows) error { return rows.Scan(&lockTimeout, &statementTimeout) },
		`SELECT current_setting('lock_timeout'), current_setting('statement_timeout')`)
	if err != nil {
		return err
	}

	const setTimeouts = `SELECT set_config('lock_timeout', '%s', true), set_config('statement_timeout', '%s', true)`

	allowLongWait := fmt.Sprintf(setTimeouts, "1min", "0")
	lock := `LOCK TABLE ` + tables + ` IN SHARE UPDATE EXCLUSIVE MODE`
	restoreTimeouts := fmt.Sprintf(setTimeouts, lockTimeout, statementTimeout)

	return execPartitionSQL(ctx, tx, noPartition, allowLongWait, lock, restoreTimeouts)
}

// fillPartitionSQL replaces the placeholders for tables, and these placeholders:
//   - {partition} is the partition of r, and {processed} is its BRIN index.
//   - {from} and {to} are the ends of r.
//   - {default} is the default partition.
func fillPartitionSQL(t store.Tables, r store.Range, statement string) string {
	return t.Fill(strings.NewReplacer(
		"{partition}", t.Partition(r.Name).String(), "{default}", t.Default().String(),
		"{processed}", store.Quote(strings.Replace(r.Name, t.Ledger.Name+"_p_", t.Ledger.Name+"_b_", 1)),
		"{from}", r.From.String(), "{to}", r.To.String(),
	).Replace(statement))
}

// execPartitionSQL runs statements after filling in the placeholders of a partition.
func execPartitionSQL(ctx context.Context, tx *store.Tx, r store.Range, statements ...string) error {
	for _, statement := range statements {
		if err := tx.Run(ctx, fillPartitionSQL(tx.Tables, r, statement)); err != nil {
			return fmt.Errorf("%.60s: %w", statement, err)
		}
	}

	return nil
}

// askPartitionSQL runs a boolean query after filling in the placeholders of a partition.
func askPartitionSQL(ctx context.Context, tx *store.Tx, r store.Range, question string, args ...any) (bool, error) {
	return store.Get[bool](ctx, tx, fillPartitionSQL(tx.Tables, r, question), args...)
}

// inRange is true for the keys that belong in a partition.
const inRange = `key >= '{from}' AND key < '{to}'`

// noPartition is the range for statements that name only {ledger} or {default}.
var noPartition store.Range
