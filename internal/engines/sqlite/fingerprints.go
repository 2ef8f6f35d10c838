package sqlite

import (
	"context"
	"slices"
	"strconv"

	"github.com/watermill-inbox/inbox/internal/store"
)

// A fingerprint is a checksum of an event's payload. Other engines have it in the ledger. Here it has a table of its
// own, because SQLite cannot add a column in a migration that may be repeated.

const (
	// fingerprint is the SQL expression for the fingerprint of a ledger row l, or 0 if it has none.
	fingerprint = `COALESCE((SELECT f.fingerprint FROM {fingerprints} AS f WHERE f.key = l.key), 0)`

	storeOneFingerprint = `REPLACE INTO {fingerprints} (key, fingerprint) VALUES (?1, ?2)`
	// storeManyFingerprints takes a list, in whose rows {0} is the key and {1} is the fingerprint.
	storeManyFingerprints = `REPLACE INTO {fingerprints} (key, fingerprint)
		SELECT unhex({0}), {1} FROM json_each(?1) AS r`
)

// storeFingerprints stores the fingerprints of the events in fresh, which were just recorded. It skips a fingerprint of
// 0, which means unknown. A trigger deletes fingerprints with their records.
func storeFingerprints(ctx context.Context, tx *store.Tx, events []store.Event, fresh store.Keys) (err error) {
	events = slices.DeleteFunc(slices.Clone(events), func(e store.Event) bool {
		return !fresh[e.Key] || e.Fingerprint == 0
	})

	switch len(events) {
	case 0:
	case 1:
		err = tx.Run(ctx, storeOneFingerprint, events[0].Key[:], int64(events[0].Fingerprint))
	default:
		err = tx.Run(ctx, storeManyFingerprints, list(events, func(e store.Event) []string {
			return []string{e.Key.Hex(), strconv.Itoa(int(e.Fingerprint))}
		}))
	}

	return err
}
