package store

import (
	"cmp"
	"hash/crc32"
)

// Fingerprint is a checksum of an event's payload. It distinguishes a duplicate from a different event with the same
// id. 0 means unknown. Fingerprints are stored data: do not change how they are computed.
type Fingerprint int32

// castagnoli selects CRC-32C, which processors compute at many gigabytes per second. A checksum is enough, because
// deduplication does not depend on fingerprints.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// FingerprintOf returns the fingerprint of a payload, which is never 0.
func FingerprintOf(payload []byte) Fingerprint {
	return Fingerprint(cmp.Or(crc32.Checksum(payload, castagnoli), 1))
}

// Differs reports whether both fingerprints are known and not equal.
func (f Fingerprint) Differs(other Fingerprint) bool { return f != 0 && other != 0 && f != other }
