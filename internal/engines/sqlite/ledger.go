package sqlite

import (
	"context"
	"database/sql"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file has the claims. A claim records an event as processed at the start of its handler's transaction:
//   - Claim and ClaimBatch insert the records of events that come straight from the broker.
//   - ClaimLeased and ClaimOrphan update the records of unprocessed events, with and without a stored message.
//
// In the statements, {stamp} is the current time, and {0} to {4} are an event's values from eventColumns.

const (
	claimOne = `INSERT INTO {ledger} (key, consumer, source, event_id, event_type, processed_at)
		VALUES (?1, ?2, ?3, ?4, ?5, {stamp}) ON CONFLICT (key) DO NOTHING`
	// Without WHERE true, SQLite would parse the ON of ON CONFLICT as part of a join. Appending '' keeps drivers from
	// converting processed_at to a time.Time.
	claimMany = `INSERT INTO {ledger} (key, consumer, source, event_id, event_type, processed_at)
		SELECT unhex({0}), {1}, {2}, {3}, {4}, COALESCE(NULLIF(?2, ''), {stamp}) FROM json_each(?1) AS r WHERE true
		ON CONFLICT (key) DO NOTHING RETURNING key, processed_at || ''`
)

// Claim records an event as processed, unless it is on record or its ordering key is occupied (see occupied.go).
func (Engine) Claim(ctx context.Context, tx *store.Tx, e store.Event) (bool, error) {
	c := eventColumns(e)
	statement := claimOne
	args := []any{e.Key[:], c[1], c[2], c[3], c[4]}

	if e.HasOrderingKey() {
		statement = claimOneUnlessOccupied
		args = append(args, int64(e.UnlessOccupied))
	}

	if n, err := tx.Exec(ctx, statement, args...); err != nil || n != 1 {
		return false, err
	}

	return true, storeFingerprints(ctx, tx, []store.Event{e}, store.Keys{e.Key: true})
}

// ClaimBatch records events as processed, except those that are on record or whose ordering keys are held.
func (Engine) ClaimBatch(ctx context.Context, tx *store.Tx, events []store.Event) (store.Keys, error) {
	statement := claimMany
	row := eventColumns
	if slices.ContainsFunc(events, store.Event.HasOrderingKey) {
		statement = claimManyUnlessOccupied
		row = columnsWithOrderingKey
	}

	// All claims of a transaction need the same processed_at, by which Unclaim recognises them. So pass tx.Stamp, which
	// an earlier ClaimLeased may have set.
	fresh, err := runClaim(ctx, tx, statement, list(events, row), tx.Stamp)
	if err != nil {
		return nil, err
	}

	return fresh, storeFingerprints(ctx, tx, events, fresh)
}

// runClaim runs a statement that returns the claimed keys and their processed_at. It keeps that time in tx.Stamp, where
// it identifies the rows of this transaction.
func runClaim(ctx context.Context, tx *store.Tx, statement string, args ...any) (store.Keys, error) {
	return store.ByKey(ctx, tx, func(rows *sql.Rows, key *identity.Key, claimed *bool) error {
		*claimed = true

		return rows.Scan(key, &tx.Stamp)
	}, statement, args...)
}

const claimLeased = `UPDATE {ledger} SET processed_at = {stamp}
	WHERE key IN (SELECT p.key FROM json_each(?1) AS r JOIN {payloads} AS p ON {owned}) AND processed_at IS NULL
	RETURNING key, processed_at || ''`

// ClaimLeased records events as processed if their messages are still leased with these tokens.
func (Engine) ClaimLeased(ctx context.Context, tx *store.Tx, tokens []store.Token) (store.Keys, error) {
	return runClaim(ctx, tx, claimLeased, tokenList(tokens))
}

// ClaimOrphan records an unprocessed event as processed if it has no message.
func (Engine) ClaimOrphan(ctx context.Context, tx *store.Tx, key identity.Key) (bool, error) {
	n, err := tx.Exec(ctx, `UPDATE {ledger} SET processed_at = {stamp} WHERE key = ?1 AND processed_at IS NULL
		AND NOT EXISTS (SELECT 1 FROM {payloads} WHERE key = ?1)`, key[:])

	return n == 1, err
}

const isProcessed = `SELECT processed_at IS NOT NULL FROM {ledger} WHERE key = ?1`

// IsOpen checks that the claim still stands by reading the event's row. In a batch it also tries BEGIN, which succeeds
// only if the transaction has ended. Without that test, the next handler would write outside the transaction. A single
// event does not need the BEGIN: no handler follows, and the commit of an ended transaction would fail.
func (Engine) IsOpen(ctx context.Context, tx *store.Tx, claimed identity.Key, _ bool) (bool, error) {
	processed, err := store.Get[bool](ctx, tx, isProcessed, claimed[:])
	if err != nil || !processed || !tx.Batch {
		return processed, err
	}

	_, beginErr := tx.SQL.ExecContext(ctx, `BEGIN`)
	isOpen := beginErr != nil // SQLite refuses BEGIN inside a transaction
	if !isOpen {
		_, err = tx.SQL.ExecContext(ctx, `ROLLBACK`) // ends the transaction that the test began
	}

	return isOpen, err
}

// Unclaim marks the events that a transaction claimed as unprocessed. It recognises their rows by processed_at.
func (Engine) Unclaim(ctx context.Context, tx *store.Tx, stamp string, claimed []identity.Key) error {
	return tx.Run(ctx, `UPDATE {ledger} SET processed_at = NULL WHERE key {in_list} AND processed_at = ?2`,
		keyList(claimed), stamp)
}
