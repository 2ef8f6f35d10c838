package sqlite

import (
	"context"
	"encoding/hex"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// NewestUnfinished sorts the messages of the two indexes that have no dead letters.
func (Engine) NewestUnfinished(ctx context.Context, tx *store.Tx, before int64, limit int) ([]store.Position, error) {
	return store.Rows(ctx, tx, store.ScanPosition, `SELECT 0, seq, key FROM {payloads} WHERE seq IN (
			SELECT seq FROM {payloads} INDEXED BY {:due} WHERE due_at IS NOT NULL AND seq < ?1
			UNION SELECT seq FROM {payloads} INDEXED BY {:ordering} WHERE ordering_key IS NOT NULL AND dead_at IS NULL AND seq < ?1
			ORDER BY seq DESC LIMIT ?2)
		ORDER BY seq DESC`, before, limit)
}

// ScanMessages reads the index of keys.
func (Engine) ScanMessages(ctx context.Context, tx *store.Tx, keys []identity.Key, text []byte) ([]operator.Candidate, error) {
	return store.Rows(ctx, tx, operator.ScanCandidate, `SELECT 0, seq, key, COALESCE(last_error, ''),
			CASE WHEN ?2 = '' THEN 0 ELSE length(message) END, CASE WHEN ?2 = '' THEN true ELSE instr(message, unhex(?2)) > 0 END
		FROM {payloads} WHERE key {in_list}`, keyList(keys), hex.EncodeToString(text))
}

// ScanResults reads the primary key backwards.
func (Engine) ScanResults(
	ctx context.Context, tx *store.Tx, place operator.Place, before identity.Key, limit int, text []byte,
) ([]operator.Candidate, error) {
	table, data := "{outputs}", "messages"
	if place == operator.InSteps {
		table, data = "{steps}", "result"
	}

	return store.Rows(ctx, tx, operator.ScanCandidate, `SELECT 0, 0, key, '', length(`+data+`), instr(`+data+`, unhex(?3)) > 0
		FROM `+table+` WHERE key < ?1 ORDER BY key DESC LIMIT ?2`, before[:], limit, hex.EncodeToString(text))
}

// Heads reads the index of keys.
func (Engine) Heads(ctx context.Context, tx *store.Tx, keys []identity.Key, size int) ([]operator.Head, error) {
	return store.Rows(ctx, tx, operator.ScanHead, `SELECT key, substr(message, 1, ?2) FROM {payloads} WHERE key {in_list}`, keyList(keys), size)
}

// CountBehind reads the index of ordering keys.
func (Engine) CountBehind(ctx context.Context, tx *store.Tx, keys []identity.Key, limit int) ([]operator.Blockage, error) {
	return store.Rows(ctx, tx, operator.ScanBlockage, `SELECT d.key, COALESCE(d.ordering_key, 0), (SELECT count(*) FROM (
			SELECT 1 FROM {payloads} AS p INDEXED BY {:ordering} WHERE p.ordering_key = d.ordering_key AND p.dead_at IS NULL LIMIT ?2))
		FROM {payloads} AS d WHERE d.key {in_list}`, keyList(keys), limit)
}
