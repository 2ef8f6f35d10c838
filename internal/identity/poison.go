package identity

import (
	"strings"
	"time"
)

// These texts are stored data, and operators read them.
const (
	poisonCopySource = "inbox: dead letter "
	poisonCopyID     = "poison copy of "
)

// PoisonCopyOf returns the event under which a dead letter's copy for the poison topic waits until it is published.
// The dead letter's own record cannot keep the copy, because a requeued event stores its outputs there. Because of
// diedAt, the copy gets a new record each time the event becomes a dead letter.
func PoisonCopyOf(dead Event, key Key, diedAt time.Time) Event {
	return Event{
		Consumer: dead.Consumer,
		Source:   poisonCopySource + key.String(),
		ID:       poisonCopyID + dead.ID,
		Time:     diedAt.Truncate(time.Millisecond),
	}
}

// IsPoisonCopy reports whether an event comes from [PoisonCopyOf].
func IsPoisonCopy(ev Event) bool {
	return strings.HasPrefix(ev.Source, poisonCopySource) && strings.HasPrefix(ev.ID, poisonCopyID)
}

// DeadLetterOf returns the printed key of a poison copy's dead letter, or "" if the event is no poison copy.
func DeadLetterOf(ev Event) string {
	if !IsPoisonCopy(ev) {
		return ""
	}

	return strings.TrimPrefix(ev.Source, poisonCopySource)
}
