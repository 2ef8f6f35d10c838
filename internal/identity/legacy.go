package identity

import "slices"

// A key of the legacy format (schema versions 3 to 6) can hold any time from 1970 to 2^47 ms, and treats a 26-digit
// number as a ULID. This file finds the events for which KeyOf returns a different key.

// LegacyKeys returns the keys other than KeyOf(ev) under which a converted legacy database may hold the event. The
// result is empty for nearly all events. For the rest, the record may have one of two keys:
//   - The untimed key. Either the migration gave it to the record (see ConvertKey), or the time in the id was outside
//     the legacy format's range. KeyOf ignores such an id's time, and may put ev.Time into the key instead.
//   - The legacy timed key, if the record could not be converted. For example, an event whose time is 1 January 1970
//     gets an untimed key from KeyOf, and its legacy key has that time.
func LegacyKeys(ev Event) []Key {
	// at is the event's time by the rules of the legacy format.
	at, inID := anyTimeOf(ev.ID)
	if !inID {
		at = ev.Time
	}

	ms := at.UnixMilli()
	wasTimed := ms >= 0 && ms < 1<<47

	onlyResemblesULID := inID && isNumber(ev.ID)
	stillTimed := isPlausible(ms) && !onlyResemblesULID
	neverTimed := !inID && !wasTimed

	if stillTimed || neverTimed {
		return nil
	}

	keys := []Key{untimedKey(ev)}
	if wasTimed {
		keys = append(keys, timedKey(ev, at))
	}

	current := KeyOf(ev)

	return slices.DeleteFunc(keys, func(key Key) bool { return key == current })
}

// ConvertKey returns the new key of a row whose legacy key contains a time that is not plausible. The new key has no
// time, because the ledger does not store the result of inbox.WithEventTime. ok is false if the legacy key was not
// computed from ev, which happens when the ledger's text columns are escaped or truncated.
func ConvertKey(legacy Key, ev Event) (key Key, ok bool) {
	return untimedKey(ev), timedKey(ev, legacy.Time()) == legacy
}
