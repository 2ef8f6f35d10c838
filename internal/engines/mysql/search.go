package mysql

import (
	"context"
	"encoding/hex"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file has the statements with which operators search, either for an event's id or for a text in stored data. A
// search for a text returns an [operator.Candidate] for each row that it has read: the row's position (time, seq and
// key), its last error, the number of bytes read, and whether the row has the text.

// Search finds the events whose id is any of ids, which are the spellings of one id. It reads all rows between the two
// keys.
func (Engine) Search(
	ctx context.Context, tx *store.Tx, ids [3]string, lowest, highest identity.Key,
) (found []identity.Key, err error) {
	return store.Rows(ctx, tx, store.ScanValue[identity.Key],
		`SELECT l.key FROM {ledger} AS l WHERE l.event_id IN (?, ?, ?) AND l.key BETWEEN ? AND ?`,
		ids[0], ids[1], ids[2], lowest[:], highest[:])
}

// ScanDeadLetters returns a page of dead letters, newest first. It reads their messages only if there is a text to
// find.
func (Engine) ScanDeadLetters(
	ctx context.Context, tx *store.Tx, after store.Position, limit int, text []byte,
) ([]operator.Candidate, error) {
	test := `0, true`
	args := []any{}
	if len(text) > 0 {
		test = `LENGTH(p.message), INSTR(p.message, UNHEX(?)) > 0`
		args = []any{hex.EncodeToString(text)}
	}

	return store.Rows(ctx, tx, operator.ScanCandidate,
		`SELECT `+micros("p.dead_at")+`, p.seq, p.key, COALESCE(p.last_error, ''), `+test+`
		FROM {payloads} AS p FORCE INDEX (dead) WHERE p.dead_at <= `+timeArgument+
			` AND (p.dead_at < `+timeArgument+` OR p.seq < ?)
		ORDER BY p.dead_at DESC, p.seq DESC LIMIT ?`,
		append(args, int64(after.At), int64(after.At), after.Seq, limit)...)
}

// ScanMessages tests whether the messages with these keys contain a text.
func (Engine) ScanMessages(
	ctx context.Context, tx *store.Tx, keys []identity.Key, text []byte,
) ([]operator.Candidate, error) {
	test := `0, true`
	args := []any{keyList(keys)}
	if len(text) > 0 {
		test = `LENGTH(p.message), INSTR(p.message, UNHEX(?)) > 0`
		args = []any{hex.EncodeToString(text), args[0]}
	}

	return store.Rows(ctx, tx, operator.ScanCandidate, `SELECT 0, p.seq, p.key, COALESCE(p.last_error, ''), `+test+`
		FROM {keys} STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key) ON p.key = UNHEX(r.k)`, args...)
}

// ScanResults tests whether outputs or steps contain a text. It reads the primary key backwards.
func (Engine) ScanResults(
	ctx context.Context, tx *store.Tx, place operator.Place, before identity.Key, limit int, text []byte,
) ([]operator.Candidate, error) {
	table := "{outputs}"
	data := "t.messages"
	if place == operator.InSteps {
		table = "{steps}"
		data = "t.result"
	}

	return store.Rows(ctx, tx, operator.ScanCandidate,
		`SELECT 0, 0, t.key, '', LENGTH(`+data+`), INSTR(`+data+`, UNHEX(?)) > 0
		FROM `+table+` AS t FORCE INDEX (PRIMARY) WHERE t.key < ? ORDER BY t.key DESC LIMIT ?`,
		hex.EncodeToString(text), before[:], limit)
}
