package sqlite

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
		`SELECT key FROM {ledger} WHERE event_id IN (?1, ?2, ?3) AND key BETWEEN ?4 AND ?5`,
		ids[0], ids[1], ids[2], lowest[:], highest[:])
}

// ScanDeadLetters returns a page of dead letters, newest first. It reads their messages only if there is a text to
// find.
func (Engine) ScanDeadLetters(
	ctx context.Context, tx *store.Tx, after store.Position, limit int, text []byte,
) ([]operator.Candidate, error) {
	return store.Rows(ctx, tx, operator.ScanCandidate, `SELECT dead_at * 1000, seq, key, COALESCE(last_error, ''),
			CASE WHEN ?4 = '' THEN 0 ELSE length(message) END,
			CASE WHEN ?4 = '' THEN true ELSE instr(message, unhex(?4)) > 0 END
		FROM {payloads} WHERE dead_at IS NOT NULL AND (dead_at, seq) < (?1 / 1000, ?2)
		ORDER BY dead_at DESC, seq DESC LIMIT ?3`,
		int64(after.At), after.Seq, limit, hex.EncodeToString(text))
}

// ScanMessages tests whether the messages with these keys contain a text.
func (Engine) ScanMessages(
	ctx context.Context, tx *store.Tx, keys []identity.Key, text []byte,
) ([]operator.Candidate, error) {
	return store.Rows(ctx, tx, operator.ScanCandidate, `SELECT 0, seq, key, COALESCE(last_error, ''),
			CASE WHEN ?2 = '' THEN 0 ELSE length(message) END,
			CASE WHEN ?2 = '' THEN true ELSE instr(message, unhex(?2)) > 0 END
		FROM {payloads} WHERE key {in_list}`, keyList(keys), hex.EncodeToString(text))
}

// ScanResults tests whether outputs or steps contain a text. It reads the primary key backwards.
func (Engine) ScanResults(
	ctx context.Context, tx *store.Tx, place operator.Place, before identity.Key, limit int, text []byte,
) ([]operator.Candidate, error) {
	table := "{outputs}"
	data := "messages"
	if place == operator.InSteps {
		table = "{steps}"
		data = "result"
	}

	return store.Rows(ctx, tx, operator.ScanCandidate,
		`SELECT 0, 0, key, '', length(`+data+`), instr(`+data+`, unhex(?3)) > 0
		FROM `+table+` WHERE key < ?1 ORDER BY key DESC LIMIT ?2`, before[:], limit, hex.EncodeToString(text))
}
