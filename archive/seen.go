package archive

import (
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"time"

	"github.com/watermill-inbox/inbox"
)

// seen remembers which rows a search has returned, because a row may be in several objects. It maps an hour (see
// hourOf) to the set of that hour's rows (see identify), so that the search can forget the hours that it has passed.
type seen map[int64]map[[16]byte]struct{}

func hourOf(t time.Time) int64 { return t.Unix() / int64(time.Hour/time.Second) }

// add remembers a row, and reports whether the row is new.
func (s seen) add(e *inbox.Entry) bool {
	hour := hourOf(timeOf(e))
	id := identify(e)

	if s[hour] == nil {
		s[hour] = make(map[[16]byte]struct{})
	}

	_, known := s[hour][id]
	s[hour][id] = struct{}{}

	return !known
}

// forget forgets the rows of the hours before a time.
func (s seen) forget(before time.Time) {
	maps.DeleteFunc(s, func(hour int64, _ map[[16]byte]struct{}) bool { return hour < hourOf(before) })
}

// identify returns a hash of the fields that make a row unique. The key alone is not enough, see [Archive.Search].
func identify(e *inbox.Entry) [16]byte {
	var b [32]byte

	id := append(b[:0], e.Key[:]...)
	id = binary.BigEndian.AppendUint64(id, uint64(e.ProcessedAt.UnixMilli()))
	id = binary.BigEndian.AppendUint64(id, uint64(e.DeadAt.UnixMilli()))

	hashed := sha256.Sum256(id)

	return [16]byte(hashed[:])
}
