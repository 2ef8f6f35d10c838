package archive

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox"
)

// matcher is a query prepared for searching. A search asks it three questions, each of which saves the work of the
// next:
//
//  1. mayBeIn: can a folder or an object with these times have a match? Otherwise it is not read.
//  2. matchesKey: can a row with this key match? Otherwise its line is not decoded.
//  3. matchesRow: does the decoded row match?
//
// The first two rely on the two forms of a key's 16 bytes, see [inbox.KeyOf]:
//
//	timed     6 bytes of the event's time, and the first 10 bytes of the event's hash
//	untimed   the first 16 bytes of the event's hash, with the top bit set
//
// The time in a timed key tells which objects can have its row. The hash covers the consumer, the source and the id, so
// both forms of an event's key share 10 bytes of it, apart from that top bit.
type matcher struct {
	Query

	// If timesKnown is true, a matching row has one of these sorted times, which come from the queried keys or id.
	times      []time.Time
	timesKnown bool

	keys map[inbox.Key]bool // the set of Query.Keys, or nil if Keys is nil
	// untimedHashes has the hashes of the queried keys that contain no time. An archive may hold the same events under
	// legacy keys that do contain a time, see hasLegacyKey. Only the hash is the same in both.
	untimedHashes map[[10]byte]bool

	// isEvent says that consumer, source and id are all set, so the query names one event. The event's key equals
	// untimed or, if the services use WithEventTime, differs from timed only in the time.
	isEvent        bool
	untimed, timed inbox.Key
}

func (q Query) matcher() (*matcher, error) {
	if !q.From.IsZero() && !q.To.IsZero() && q.To.Before(q.From) {
		return nil, fmt.Errorf("archive: Query.To %s is before From %s",
			q.To.Format(time.RFC3339), q.From.Format(time.RFC3339))
	}

	m := &matcher{Query: q}

	if q.Keys != nil {
		m.prepareKeys()
	}

	if q.Consumer != "" && q.Source != "" && q.ID != "" {
		m.prepareEvent()
	}

	// If the id is a UUIDv7 or a ULID, every matching row has the time in that id. KeyOf extracts this time: the key of
	// an event without Time can get a time only from the id.
	if t := inbox.KeyOf(inbox.Event{ID: q.ID}).Time(); !t.IsZero() {
		m.times = []time.Time{t}
		m.timesKnown = true
	}

	slices.SortFunc(m.times, time.Time.Compare)

	return m, nil
}

// prepareKeys indexes Query.Keys. The times of the matching rows are known if every key contains a time.
func (m *matcher) prepareKeys() {
	m.keys = make(map[inbox.Key]bool, len(m.Keys))
	m.untimedHashes = make(map[[10]byte]bool)
	m.timesKnown = true

	for _, key := range m.Keys {
		m.keys[key] = true
		m.times = append(m.times, key.Time())

		if key.Time().IsZero() {
			m.timesKnown = false
			m.untimedHashes[hashIn(key)] = true
		}
	}
}

// prepareEvent computes the key of the event that the query names, once without an event time and once with one. If the
// id itself contains a time, m.untimed and m.timed are the same timed key.
func (m *matcher) prepareEvent() {
	ev := inbox.Event{Consumer: m.Consumer, Source: m.Source, ID: m.ID}
	m.isEvent = true
	m.untimed = inbox.KeyOf(ev)

	ev.Time = time.UnixMilli(1 << 41) // any time that a key can contain
	m.timed = inbox.KeyOf(ev)
}

// mayBeIn reports whether rows between two times, both included, can match.
func (m *matcher) mayBeIn(from, to time.Time) bool {
	tooEarly := !m.From.IsZero() && to.Before(m.From.Truncate(time.Millisecond))
	tooLate := !m.To.IsZero() && !from.Before(m.To)

	if tooEarly || tooLate {
		return false
	}

	if !m.timesKnown {
		return true
	}

	i, _ := slices.BinarySearchFunc(m.times, from, time.Time.Compare)

	return i < len(m.times) && !m.times[i].After(to)
}

// matchesKey reports whether a row with this key can match. It runs before the row is decoded, and matchesRow decides
// afterwards.
//
// The two methods share the rule for Query.Keys: a key that is missing from Keys still matches if it is the legacy key
// of a queried event. matchesKey checks that the key has that event's hash, and matchesRow that it is a legacy key.
func (m *matcher) matchesKey(key inbox.Key) bool {
	if m.isMissingFromKeys(key) && !m.untimedHashes[hashIn(key)] {
		return false
	}

	t := key.Time()
	isTimed := !t.IsZero()

	// A timed key has 6 bytes of time, followed by 10 bytes of the event's hash.
	isTimedKeyOfEvent := isTimed && [10]byte(key[6:]) == [10]byte(m.timed[6:])
	if m.isEvent && key != m.untimed && !isTimedKeyOfEvent {
		return false
	}

	return !isTimed || m.mayBeIn(t, t)
}

// matchesRow reports whether a row matches, given that matchesKey has accepted its key.
func (m *matcher) matchesRow(e *inbox.Entry) bool {
	// matchesKey has accepted a key that is missing from Keys for its hash alone. That suffices only for a legacy key.
	if m.isMissingFromKeys(e.Key) && !hasLegacyKey(e) {
		return false
	}

	t := timeOf(e)

	if !m.mayBeIn(t, t) {
		return false
	}

	if m.isEvent { // matchesKey has compared the consumer, the source and the id
		return true
	}

	return m.matchesNames(e)
}

// matchesNames reports whether a row has the query's consumer, source and id. A row may hold only the printable form of
// a long or unprintable value, and several values can share that form, so the key decides if the texts differ.
func (m *matcher) matchesNames(e *inbox.Entry) bool {
	named := inbox.Event{
		Consumer: cmp.Or(m.Consumer, e.Event.Consumer),
		Source:   cmp.Or(m.Source, e.Event.Source),
		ID:       cmp.Or(m.ID, e.Event.ID),
		Time:     e.Key.Time(),
	}
	hasSameTexts := named.Consumer == e.Event.Consumer && named.Source == e.Event.Source && named.ID == e.Event.ID

	return hasSameTexts || inbox.KeyOf(named) == e.Key
}

// isMissingFromKeys reports whether the query has Keys, and key is not among them.
func (m *matcher) isMissingFromKeys(key inbox.Key) bool { return m.keys != nil && !m.keys[key] }

// hashIn returns the bits of the event's hash that both timed and untimed keys contain, see [inbox.KeyOf].
func hashIn(key inbox.Key) [10]byte {
	if key.Time().IsZero() {
		return [10]byte(key[:10])
	}

	// In a timed key, the hash follows 6 bytes of time. KeyOf sets the top bit of the hash in an untimed key, so set
	// that bit here too. Both keys of an event then yield the same result.
	key[6] |= 0x80

	return [10]byte(key[6:])
}

// hasLegacyKey reports whether a row's key may contain a time that [inbox.KeyOf] does not put into keys. A key of the
// legacy format can contain an implausible time (before November 2004 or after May 2109). It also treats an id of 26
// digits as a ULID, and takes a time from its first digits.
func hasLegacyKey(e *inbox.Entry) bool {
	at := e.Key.Time()
	if at.IsZero() {
		return false
	}

	const ulidLength = 26

	id := e.Event.ID
	implausibleTime := inbox.KeyOf(inbox.Event{Time: at}).Time().IsZero()
	numericID := len(id) == ulidLength && strings.Trim(id, "0123456789") == ""

	return implausibleTime || numericID
}
