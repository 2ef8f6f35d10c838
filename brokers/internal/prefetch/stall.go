package prefetch

import "fmt"

// failuresOfAStall is how often in a row a key must have failed before it counts as stalled, so that a single failure
// in a burst causes no warning.
const failuresOfAStall = 3

// noteFailure counts a failure of an entry's key, and detects a stall: the source has filled its part of the window
// with the messages of keys that keep failing, which keeps the messages of all other keys out. It returns an error for
// the subscription's first stall, and otherwise nil.
func (s *Subscription) noteFailure(e *Entry) error {
	q := s.keys[e.key]
	if q == nil {
		return nil
	}

	q.failures++

	holdsUpNoOther := len(q.entries) == 1
	sourceHasRoom := s.window.room(len(e.source.entries))

	if s.warnedOfStall || holdsUpNoOther || sourceHasRoom {
		return nil
	}

	for other := range e.source.entries {
		otherQueue := s.keys[other.key]

		stalled := otherQueue != nil && otherQueue.failures >= failuresOfAStall
		if !stalled {
			return nil
		}
	}

	s.warnedOfStall = true

	return fmt.Errorf("all %d messages in flight have failed or wait for a failed message", len(e.source.entries))
}
