package identity

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
)

// Key is the primary key of an event. It has one of two forms, in which the hash is that of the event's consumer,
// source and id:
//
//	timed:   6 bytes of Unix milliseconds, then 10 bytes of the hash
//	untimed: 16 bytes of the hash, with the top bit set
//
// So timed keys sort by time, and come before all untimed keys.
type Key [16]byte

// KeyOf returns the key of an event. inbox.KeyOf documents the algorithm, which must never change.
func KeyOf(ev Event) Key {
	at, inID := TimeOf(ev.ID)
	if !inID {
		at = ev.Time
	}

	if !isPlausible(at.UnixMilli()) {
		return untimedKey(ev)
	}

	return timedKey(ev, at)
}

func timedKey(ev Event, at time.Time) Key {
	key := FirstKeyAt(at)
	hashed := hash(ev)
	copy(key[6:], hashed[:]) // the first 6 bytes hold the time in milliseconds

	return key
}

func untimedKey(ev Event) Key {
	hashed := hash(ev)
	hashed[0] |= FirstUntimed[0]

	return Key(hashed[:len(Key{})])
}

func hash(ev Event) [sha256.Size]byte {
	var buffer [256]byte // large enough that ids of the usual length need no allocation
	b := AppendPrefixed(buffer[:0], ev.Consumer)
	b = AppendPrefixed(b, ev.Source)
	b = AppendPrefixed(b, ev.ID)

	return sha256.Sum256(b)
}

// AppendPrefixed appends the length of s in bytes as a big-endian uint32, followed by s.
func AppendPrefixed[S ~string | ~[]byte](b []byte, s S) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(s)))

	return append(b, s...)
}

// FirstKeyAt returns the lowest key of events at a time, to the millisecond. The time must be between 1970 and 2^47 ms.
func FirstKeyAt(t time.Time) (key Key) {
	var stamp [8]byte
	binary.BigEndian.PutUint64(stamp[:], uint64(t.UnixMilli()))
	copy(key[0:6], stamp[2:8])

	return key
}

// FirstUntimed is the lowest key of events without a time. It is above the keys of all events with a time.
var FirstUntimed = Key{0x80}

// LastKey is the highest key.
var LastKey = Key{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

// KeyRange returns the lowest and the highest key that an event with this id can have, whatever its consumer and
// source. The range is narrow if the id contains a time.
func KeyRange(id string) (lowest, highest Key) {
	highest = LastKey

	if key := KeyOf(Event{ID: id}); key.hasTime() { // all keys of this id begin with the same 6 bytes
		copy(lowest[:6], key[:6])
		copy(highest[:6], key[:6])
	}

	return lowest, highest
}

func (k Key) hasTime() bool { return k[0] < FirstUntimed[0] }

// Time returns the time in the key, or the zero time if it has none.
func (k Key) Time() time.Time {
	if !k.hasTime() {
		return time.Time{}
	}

	return timeOfBits48(k[0:6])
}

// Compare orders keys as databases do.
func (k Key) Compare(other Key) int { return bytes.Compare(k[:], other[:]) }

// String returns the key in the form of a UUID, as PostgreSQL prints it.
func (k Key) String() string { return uuid.UUID(k).String() }

// Hex returns the key as 32 hex digits.
func (k Key) Hex() string { return hex.EncodeToString(k[:]) }

// ErrNotAKey is returned when a value read from the database is not a key.
var ErrNotAKey = errors.New("inbox: not a key")

// Scan reads a key from a column of type uuid, or of 16 bytes. It implements sql.Scanner.
func (k *Key) Scan(src any) error {
	var text string

	switch src := src.(type) {
	case []byte:
		if len(src) == len(k) {
			copy(k[:], src)

			return nil
		}

		text = string(src)
	case string:
		text = src
	default:
		return fmt.Errorf("%w: %T", ErrNotAKey, src)
	}

	parsed, err := uuid.Parse(text)
	if err != nil || Key(parsed).String() != text {
		return fmt.Errorf("%w: %q", ErrNotAKey, Printable(text))
	}

	*k = Key(parsed)

	return nil
}
