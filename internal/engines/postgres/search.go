package postgres

import (
	"context"
	"encoding/hex"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// NewestUnfinished sorts the messages of the two indexes that have no dead letters. The inner ORDER BY clauses select these indexes.
func (Engine) NewestUnfinished(ctx context.Context, tx *store.Tx, before int64, limit int) ([]store.Position, error) {
	return store.Rows(ctx, tx, store.ScanPosition, `WITH due AS MATERIALIZED (
			SELECT p.seq, p.key FROM {payloads} AS p WHERE p.due_at IS NOT NULL ORDER BY p.queue, p.due_at, p.seq
		), behind AS MATERIALIZED (
			SELECT p.seq, p.key FROM {payloads} AS p WHERE p.ordering_key IS NOT NULL AND p.dead_at IS NULL AND (p.due_at IS NULL) IS TRUE
			ORDER BY p.ordering_key, p.seq
		)
		SELECT 0, m.seq, m.key FROM (TABLE due UNION ALL TABLE behind) AS m WHERE m.seq < $1::bigint ORDER BY m.seq DESC LIMIT $2`, before, limit)
}

// ScanMessages reads the primary key.
func (Engine) ScanMessages(ctx context.Context, tx *store.Tx, keys []identity.Key, text []byte) ([]operator.Candidate, error) {
	return store.Rows(ctx, tx, operator.ScanCandidate, `SELECT 0, seq, key, COALESCE(last_error, ''),
			CASE WHEN $2::text = '' THEN 0 ELSE octet_length(message) END,
			CASE WHEN $2::text = '' THEN true ELSE position(decode($2::text, 'hex') IN message) > 0 END
		FROM {payloads} WHERE key = ANY($1::uuid[])`, keyList(keys), hex.EncodeToString(text))
}

// ScanResults reads the primary key backwards.
func (Engine) ScanResults(
	ctx context.Context, tx *store.Tx, place operator.Place, before identity.Key, limit int, text []byte,
) ([]operator.Candidate, error) {
	table, data := "{outputs}", "messages"
	if place == operator.InSteps {
		table, data = "{steps}", "result"
	}

	return store.Rows(ctx, tx, operator.ScanCandidate, `SELECT 0, 0, key, '', octet_length(`+data+`), position(decode($3::text, 'hex') IN `+data+`) > 0
		FROM `+table+` WHERE key < $1::uuid ORDER BY key DESC LIMIT $2`, before.String(), limit, hex.EncodeToString(text))
}

// Heads reads only the first chunks of a large value.
func (Engine) Heads(ctx context.Context, tx *store.Tx, keys []identity.Key, size int) ([]operator.Head, error) {
	return store.Rows(ctx, tx, operator.ScanHead,
		`SELECT key, substring(message FOR $2::int) FROM {payloads} WHERE key = ANY($1::uuid[])`, keyList(keys), size)
}

// CountBehind reads the index of ordering keys.
func (Engine) CountBehind(ctx context.Context, tx *store.Tx, keys []identity.Key, limit int) ([]operator.Blockage, error) {
	return store.Rows(ctx, tx, operator.ScanBlockage, `SELECT d.key, COALESCE(d.ordering_key, 0), (SELECT count(*) FROM (
			SELECT FROM {payloads} AS p WHERE p.ordering_key = d.ordering_key AND p.dead_at IS NULL ORDER BY p.seq LIMIT $2) AS behind)
		FROM {payloads} AS d WHERE d.key = ANY($1::uuid[])`, keyList(keys), limit)
}
