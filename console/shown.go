package console

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox"
)

// A form acts only on the state that its page showed. It carries that state in a hidden field, and its action reads the
// state again. At any difference the action changes nothing, and returns a conflict.
//
//	keys       a stamp for each event that the form changes
//	letters    a stamp for each further collision letter that an erasure deletes
//	revision   the dead letter that is edited, see inbox.Entry.Revision
//	pause      the pause that the form sets or ends, see pauseState
//	mark       the mark that the form replaces, see markState

// conflict is the refusal of a form whose page is outdated. Its page links to the events, or to the consumer.
type conflict struct {
	problem
	Events   []inbox.Key
	Consumer string
}

// errChanged mentions a double click, because its two requests may reach different processes.
var errChanged = problem{
	http.StatusConflict, "The state has changed since you opened the page",
	"This request has changed nothing. If you clicked twice, the first click may have made the change. " +
		"Review the current state before you try again.",
}

// stamp returns an event's key and a hash of its state, joined by a dot. It uses only the fields that lists and lookups
// both fill in. An event that is not on record has an entry with only a key.
func stamp(e inbox.Entry) string {
	isUnpublished := e.State != inbox.StateDead && !e.UnpublishedSince.IsZero()
	state := fmt.Sprintln(e.State, e.Attempts, isUnpublished, e.Resolution != nil, e.Erasure != nil,
		e.ReceivedAt.UnixMicro(), e.ProcessedAt.UnixMicro(), e.NextAttemptAt.UnixMicro(), e.DeadAt.UnixMicro())
	hash := sha256.Sum256([]byte(state))

	return fmt.Sprintf("%s.%x", e.Key, hash[:6])
}

// stamps returns the value of a form's field for these events.
func stamps(entries []inbox.Entry) string {
	list := make([]string, len(entries))
	for i, e := range entries {
		list[i] = stamp(e)
	}

	return strings.Join(list, " ")
}

// keysOfStamps returns the keys in a form's field. It reports whether all of them are valid.
func keysOfStamps(field string) (keys []inbox.Key, ok bool) {
	for stamp := range strings.FieldsSeq(field) {
		text, _, _ := strings.Cut(stamp, ".")

		key, ok := parseKey(text)
		if !ok {
			return nil, false
		}

		keys = append(keys, key)
	}

	return keys, true
}

// changedKeys returns the keys of the events whose stamps are only in a form's field, or only among the current entries.
func changedKeys(field string, current []inbox.Entry) []inbox.Key {
	unmatched := make(map[string]bool)
	for stamp := range strings.FieldsSeq(field) {
		unmatched[stamp] = true
	}

	var changed []inbox.Key

	for _, e := range current {
		if !unmatched[stamp(e)] {
			changed = append(changed, e.Key)
		}

		delete(unmatched, stamp(e))
	}

	for stamp := range unmatched {
		keys, _ := keysOfStamps(stamp)
		changed = append(changed, keys...)
	}

	slices.SortFunc(changed, func(a, b inbox.Key) int { return slices.Compare(a[:], b[:]) })

	return slices.Compact(changed)
}

// currentEntries returns an entry for each key, also if its event is not on record.
func (c *console) currentEntries(ctx context.Context, keys []inbox.Key) ([]inbox.Entry, error) {
	if len(keys) == 0 {
		return nil, nil
	}

	recorded, err := collect(c.ib.Entries(ctx, inbox.Filter{Keys: keys, WithoutPayloads: true}))

	byKey := make(map[inbox.Key]*inbox.Entry)
	for _, e := range recorded {
		byKey[e.Key] = &e
	}

	entries := make([]inbox.Entry, len(keys))
	for i, key := range keys {
		entries[i] = *cmp.Or(byKey[key], &inbox.Entry{Key: key})
	}

	return entries, err
}

// pauseState identifies a consumer's pause. It is "" if there is none.
func pauseState(isPaused bool, pause inbox.Attribution) string {
	if !isPaused {
		return ""
	}

	return fmt.Sprint(pause.At.UnixMicro())
}

// markState identifies a consumer's mark. It is "" if there is none.
func markState(h inbox.ConsumerHealth) string {
	if h.Mark == inbox.MarkNone {
		return ""
	}

	return fmt.Sprintf("%s.%d", h.Mark, h.Marked.At.UnixMicro())
}
