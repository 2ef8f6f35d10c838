package mysql

import (
	"context"
	"database/sql"
	"encoding/hex"
	"strings"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// NewestUnfinished reads the beginning of the index of dead letters, which has the other messages in the order of the primary key.
func (Engine) NewestUnfinished(ctx context.Context, tx *store.Tx, before int64, limit int) ([]store.Position, error) {
	return store.Rows(ctx, tx, store.ScanPosition, `SELECT 0, p.seq, p.key FROM {payloads} AS p FORCE INDEX (dead)
		WHERE p.dead_at IS NULL AND p.seq < ? ORDER BY p.dead_at DESC, p.seq DESC LIMIT ?`, before, limit)
}

// ScanMessages reads the index of keys.
func (Engine) ScanMessages(ctx context.Context, tx *store.Tx, keys []identity.Key, text []byte) ([]operator.Candidate, error) {
	test, args := `0, true`, []any{keyList(keys)}
	if len(text) > 0 {
		test, args = `LENGTH(p.message), INSTR(p.message, UNHEX(?)) > 0`, []any{hex.EncodeToString(text), args[0]}
	}

	return store.Rows(ctx, tx, operator.ScanCandidate, `SELECT 0, p.seq, p.key, COALESCE(p.last_error, ''), `+test+`
		FROM {keys} STRAIGHT_JOIN {payloads} AS p ON p.key = UNHEX(r.k)`, args...)
}

// ScanResults reads the primary key backwards.
func (Engine) ScanResults(
	ctx context.Context, tx *store.Tx, place operator.Place, before identity.Key, limit int, text []byte,
) ([]operator.Candidate, error) {
	table, data := "{outputs}", "t.messages"
	if place == operator.InSteps {
		table, data = "{steps}", "t.result"
	}

	return store.Rows(ctx, tx, operator.ScanCandidate, `SELECT 0, 0, t.key, '', LENGTH(`+data+`), INSTR(`+data+`, UNHEX(?)) > 0
		FROM `+table+` AS t FORCE INDEX (PRIMARY) WHERE t.key < ? ORDER BY t.key DESC LIMIT ?`, hex.EncodeToString(text), before[:], limit)
}

// Heads reads the index of keys.
func (Engine) Heads(ctx context.Context, tx *store.Tx, keys []identity.Key, size int) ([]operator.Head, error) {
	return store.Rows(ctx, tx, operator.ScanHead,
		`SELECT p.key, LEFT(p.message, ?) FROM {keys} STRAIGHT_JOIN {payloads} AS p ON p.key = UNHEX(r.k)`, size, keyList(keys))
}

// CountBehind has a query for each ordering key, because a derived table with a limit cannot refer to an outer row.
func (Engine) CountBehind(ctx context.Context, tx *store.Tx, keys []identity.Key, limit int) ([]operator.Blockage, error) {
	blockages, err := store.Rows(ctx, tx, operator.ScanBlockage,
		`SELECT p.key, COALESCE(p.ordering_key, 0), 0 FROM {keys} STRAIGHT_JOIN {payloads} AS p ON p.key = UNHEX(r.k)`, keyList(keys))
	if err != nil || len(blockages) == 0 {
		return nil, err
	}

	const count = `SELECT ?, COUNT(*) FROM (SELECT 1 FROM {payloads} AS p FORCE INDEX (key_order)
		WHERE p.ordering_key = ? AND p.dead_at IS NULL LIMIT ?) AS behind`

	var args []any
	for i, b := range blockages {
		args = append(args, i, int64(b.OrderingKey), limit)
	}

	return blockages, tx.Each(ctx, func(rows *sql.Rows) error {
		var i, behind int64

		err := rows.Scan(&i, &behind)
		blockages[i].Behind = behind

		return err
	}, count+strings.Repeat(" UNION ALL "+count, len(blockages)-1), args...)
}
