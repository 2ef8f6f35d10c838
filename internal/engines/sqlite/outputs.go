package sqlite

import (
	"context"
	"strconv"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A row of outputs "waits" while its messages are not known to be published; waits_since is set then. Its stamp tells
// the outputs of one commit from those of another. See [store.OutputStatements].

// The table {waiting} has further columns for {outputs}. A trigger deletes a row of {waiting} together with its
// outputs.
const (
	storeOutputs = `INSERT INTO {outputs} (key, messages) SELECT key, ?2 FROM {ledger} WHERE key = ?1
		ON CONFLICT (key) DO UPDATE SET messages = excluded.messages`
	storeWaiting = `REPLACE INTO {waiting} (key, stamp, waits_since) VALUES (?1, ?2, CASE WHEN ?3 THEN {now} END)`
)

// StoreOutputs stores the outputs of an event that is on record.
func (Engine) StoreOutputs(ctx context.Context, tx *store.Tx, key identity.Key, o store.Outputs) (bool, error) {
	n, err := tx.Exec(ctx, storeOutputs, key[:], o.Encoded)
	if err == nil && n == 1 {
		err = tx.Run(ctx, storeWaiting, key[:], o.Stamp, o.Waits)
	}

	return n == 1, err
}

// stampOfOutputs is the stamp of a row o.
const stampOfOutputs = `COALESCE((SELECT w.stamp FROM {waiting} AS w WHERE w.key = o.key), 0)`

// SetOutputsError changes the last error of a row of outputs, if the row still has the stamp.
func (Engine) SetOutputsError(ctx context.Context, tx *store.Tx, row store.OutputsID, lastError string) error {
	return tx.Run(ctx, `UPDATE {waiting} SET last_error = NULLIF(?3, '') WHERE key = ?1 AND stamp = ?2`,
		row.Key[:], row.Stamp, lastError)
}

// ReplaceOutputs changes an event's row of outputs, if the row still has the stamp of o.
func (Engine) ReplaceOutputs(
	ctx context.Context, tx *store.Tx, key identity.Key, o store.Outputs, lastError string,
) error {
	n, err := tx.Exec(ctx, `UPDATE {outputs} AS o SET messages = ?2 WHERE key = ?1 AND `+stampOfOutputs+` = ?3`,
		key[:], o.Encoded, o.Stamp)
	if err == nil && n == 1 {
		err = tx.Run(ctx,
			`UPDATE {waiting}
			SET waits_since = CASE WHEN ?2 THEN COALESCE(waits_since, {now}) END, last_error = NULLIF(?3, '')
			WHERE key = ?1`, key[:], o.Waits, lastError)
	}

	return err
}

// DeleteOutputs deletes the rows that still have their stamps.
func (Engine) DeleteOutputs(ctx context.Context, tx *store.Tx, rows []store.OutputsID) error {
	return tx.Run(ctx, `DELETE FROM {outputs} WHERE rowid IN (SELECT o.rowid FROM json_each(?1) AS r
		CROSS JOIN {outputs} AS o ON o.key = unhex({0}) WHERE `+stampOfOutputs+` = CAST({1} AS INTEGER))`,
		list(rows, func(r store.OutputsID) []string { return []string{r.Key.Hex(), strconv.FormatInt(r.Stamp, 10)} }))
}

// describeWaiting returns the columns of [store.ScanWaiting] for the rows w that wait.
const describeWaiting = `SELECT w.key, w.stamp, l.consumer, l.source, l.event_id, w.waits_since * 1000,
		COALESCE(p.last_error, w.last_error, ''), p.key IS NOT NULL
	FROM {waiting} AS w CROSS JOIN {ledger} AS l ON l.key = w.key LEFT JOIN {payloads} AS p ON p.key = w.key
	WHERE w.waits_since IS NOT NULL `

// WaitingOutputs returns a page of the outputs that wait to be published, oldest first.
func (Engine) WaitingOutputs(
	ctx context.Context, tx *store.Tx, after store.Position, limit int,
) ([]store.Waiting, error) {
	return store.Rows(ctx, tx, store.ScanWaiting,
		describeWaiting+`AND (w.waits_since, w.key) > (?1 / 1000, ?2) ORDER BY w.waits_since, w.key LIMIT ?3`,
		int64(after.At), after.Key[:], limit)
}

// FindWaitingOutputs returns the outputs of these events that wait to be published.
func (Engine) FindWaitingOutputs(ctx context.Context, tx *store.Tx, keys []identity.Key) ([]store.Waiting, error) {
	return store.Rows(ctx, tx, store.ScanWaiting, describeWaiting+`AND w.key {in_list}`, keyList(keys))
}
