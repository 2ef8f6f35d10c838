package console

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox"
)

// A form acts only on the state that its page showed. It carries that state in a hidden field, and its action reads the
// state again. If that state has changed, the action returns a conflict.
//
//	keys       a stamp for each event that the form changes
//	letters    a stamp for each further letter that an erasure deletes
//	revision   the dead letter that is edited, see inbox.Entry.Revision
//	pause      the pause that the form sets or ends, see pauseState
//	mark       the mark that the form replaces, see markState

// phase is the part of an event's life in which its forms stay the same. Failed attempts do not end a phase: they only
// move an event between received, leased and waiting. A phase is one character, because a form has up to 1,000 stamps.
type phase string

const (
	phaseUnrecorded  phase = "n"
	phaseUnhandled   phase = "h" // the handler is retried
	phaseUnpublished phase = "p" // the publishing of the outputs is retried
	phaseDead        phase = "d"
	phaseFinished    phase = "f"
)

// phaseOf returns an event's phase. An event that is not on record has an entry with only a key.
func phaseOf(e inbox.Entry) phase {
	switch {
	case e.State == "":
		return phaseUnrecorded
	case e.State == inbox.StateDead:
		return phaseDead
	case hasUnpublished(e):
		return phaseUnpublished
	case e.State == inbox.StateProcessed:
		return phaseFinished
	default:
		return phaseUnhandled
	}
}

func (p phase) isRetried() bool { return p == phaseUnhandled || p == phaseUnpublished }

// stamp is what a form knows about an event.
type stamp struct {
	phase   phase
	details string // see detailsOf
}

// detailsOf returns a hash of what must not change within a phase. Lists and lookups both fill in its fields, except
// that a list needs addActions.
func detailsOf(e inbox.Entry, p phase) string {
	details := fmt.Sprintln(e.ReceivedAt.UnixMicro(), e.ProcessedAt.UnixMicro(), e.Resolution != nil, e.Erasure != nil)

	if p == phaseUnhandled {
		details += fmt.Sprintln(len(e.Edits), lastRequeue(e).UnixMicro())
	}

	if p == phaseDead { // an edit requeues the dead letter, and so changes its time too
		details += fmt.Sprintln(e.Attempts, e.DeadAt.UnixMicro())
	}

	hash := sha256.Sum256([]byte(details))

	return fmt.Sprintf("%x", hash[:5])
}

// lastRequeue returns when the event was last requeued as a dead letter, or the zero time. "Retry now" does not count.
func lastRequeue(e inbox.Entry) (at time.Time) {
	for i, record := range e.History {
		if record.Kind == inbox.HistoryRequeued && i > 0 && e.History[i-1].Kind == inbox.HistoryDead {
			at = record.At
		}
	}

	return at
}

// formatStamps returns the value of a form's field for these events.
func formatStamps(entries []inbox.Entry) string {
	list := make([]string, len(entries))
	for i, e := range entries {
		list[i] = formatStamp(e)
	}

	return strings.Join(list, " ")
}

func formatStamp(e inbox.Entry) string {
	return fmt.Sprintf("%s.%s.%s", e.Key, phaseOf(e), detailsOf(e, phaseOf(e)))
}

// stamps has the stamps of a form.
type stamps map[inbox.Key]stamp

// parse adds the stamps in a form's field, and returns their keys in order. It reports whether all keys are valid.
func (s stamps) parse(field string) (keys []inbox.Key, ok bool) {
	for text := range strings.FieldsSeq(field) {
		keyText, state, _ := strings.Cut(text, ".")
		phaseText, details, _ := strings.Cut(state, ".")

		key, ok := parseKey(keyText)
		if !ok {
			return nil, false
		}

		keys = append(keys, key)
		s[key] = stamp{phase: phase(phaseText), details: details}
	}

	return keys, true
}

// addActions fills in the edits and the history of those entries for which they matter. Only a lookup reads them.
func (c *console) addActions(ctx context.Context, entries []inbox.Entry, matter func(e inbox.Entry) bool) error {
	wanted := slices.DeleteFunc(slices.Clone(entries), func(e inbox.Entry) bool { return !matter(e) })
	if len(wanted) == 0 {
		return nil
	}

	actions := make(map[inbox.Key]inbox.Entry)

	for e, err := range c.ib.Entries(ctx, inbox.Filter{Keys: keysOf(wanted)}) {
		if err != nil {
			return err
		}

		actions[e.Key] = inbox.Entry{Edits: e.Edits, History: e.History} // without the message, which may be large
	}

	for i, e := range entries {
		entries[i].Edits, entries[i].History = actions[e.Key].Edits, actions[e.Key].History
	}

	return nil
}

func isUnhandled(e inbox.Entry) bool { return phaseOf(e) == phaseUnhandled }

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
