package identity

import (
	"encoding/binary"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/oklog/ulid"
)

// TimeOf reads the creation time out of ids that carry one: UUIDv7 (RFC 9562) in its 36-character form and ULID
// (github.com/ulid/spec), both in upper and lower case.
func TimeOf(id string) (time.Time, bool) {
	if t, ok := anyTimeOf(id); ok && isPlausible(t.UnixMilli()) && !isNumber(id) {
		return t, true
	}

	return time.Time{}, false
}

// anyTimeOf is like TimeOf, but also accepts an implausible time, and a number that resembles a ULID.
func anyTimeOf(id string) (time.Time, bool) {
	switch {
	case len(id) == 36 && id[14] == '7': // id[14] is a UUID's version
		u, err := uuid.Parse(id)

		return timeOfBits48(u[:6]), err == nil && u.Variant() == uuid.RFC4122
	case len(id) == ulid.EncodedSize:
		u, err := ulid.ParseStrict(id)

		return timeOfBits48(u[:6]), err == nil
	default:
		return time.Time{}, false
	}
}

// isNumber recognises an id that only resembles a ULID, such as a date followed by a counter.
func isNumber(id string) bool { return strings.Trim(id, "0123456789") == "" }

// A time is plausible from 2^40 to 2^42 milliseconds, November 2004 to May 2109. An id with any other time only looks
// like a UUIDv7 or ULID.
const (
	firstMillisecond = 1 << 40
	endMillisecond   = 1 << 42
)

func isPlausible(ms int64) bool { return ms >= firstMillisecond && ms < endMillisecond }

// timeOfBits48 reads 6 bytes as big-endian Unix milliseconds.
func timeOfBits48(b []byte) time.Time {
	ms := uint64(binary.BigEndian.Uint16(b[0:2]))<<32 | uint64(binary.BigEndian.Uint32(b[2:6]))

	return time.UnixMilli(int64(ms)).UTC()
}
