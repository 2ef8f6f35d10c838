package store

import (
	"cmp"
	"context"
	"database/sql"
	"hash/crc32"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Fingerprint is a checksum of an event's payload, which tells a different event with the same id from a duplicate. 0 means
// unknown. Fingerprints are stored data: do not change how they are computed.
type Fingerprint int32

// castagnoli selects CRC-32C, which processors compute at many gigabytes per second. Deduplication does not depend on it.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// FingerprintOf never returns 0.
func FingerprintOf(payload []byte) Fingerprint {
	return Fingerprint(cmp.Or(crc32.Checksum(payload, castagnoli), 1))
}

// Differs reports whether both fingerprints are known and not equal.
func (f Fingerprint) Differs(other Fingerprint) bool { return f != 0 && other != 0 && f != other }

// Sighting describes an event that a statement has found on record.
type Sighting struct {
	Fingerprint Fingerprint
	Matches     bool // the condition that the statement tests
}

// Sightings has an entry for each requested key that is on record.
type Sightings map[identity.Key]Sighting

// Sightings runs a statement that returns the columns key, fingerprint and a condition.
func (tx *Tx) Sightings(ctx context.Context, statement string, args ...any) (Sightings, error) {
	found := make(Sightings)

	return found, tx.Each(ctx, func(rows *sql.Rows) error {
		var (
			key identity.Key
			s   Sighting
		)

		err := rows.Scan(&key, &s.Fingerprint, &s.Matches)
		found[key] = s

		return err
	}, statement, args...)
}
