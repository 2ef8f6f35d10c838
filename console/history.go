package console

import (
	"slices"
	"strconv"
	"time"

	"github.com/watermill-inbox/inbox"
)

// historyItem is a record in an event's timeline.
type historyItem struct {
	inbox.HistoryRecord
	Repeated bool // the previous record has the same error

	By, Reason string // who edited the payload, and why
}

// Title names the attempt or the operator's action.
func (h historyItem) Title() string {
	attempt := "Attempt"
	if h.Attempt > 0 {
		attempt += " " + strconv.Itoa(h.Attempt)
	}

	switch h.Kind {
	case inbox.HistoryFailed:
		return attempt + " failed"
	case inbox.HistoryPostponed:
		return "Postponed without using an attempt"
	case inbox.HistoryLeaseExpired:
		return attempt + " lost its lease"
	case inbox.HistoryDead:
		if h.Attempt == 0 {
			return "Dead-lettered"
		}

		return attempt + " failed, dead-lettered"
	case inbox.HistoryRequeued:
		return "Requeued"
	case inbox.HistoryEdited:
		return "Edited and requeued"
	case inbox.HistoryRefused:
		return "Refused on arrival"
	default: // written by a newer version
		return string(h.Kind)
	}
}

// Took returns the duration of the attempt.
func (h historyItem) Took() string {
	switch {
	case h.Duration < time.Millisecond:
		return "under 1 ms"
	case h.Duration < 10*time.Second:
		return number(h.Duration.Milliseconds()) + " ms"
	default:
		return short(h.Duration)
	}
}

// Timeline returns the event's history, oldest first.
func (e eventDetails) Timeline() (items []historyItem) {
	for i, r := range e.History {
		repeated := i > 0 && r.Error != "" && r.Error == e.History[i-1].Error
		items = append(items, historyItem{HistoryRecord: r, Repeated: repeated})
	}

	// Edits outlive the history, and name their authors. So each edit replaces its history record or, if that record is
	// gone, is inserted by its time. An edit without a record of its author is only in the history.
	for _, edit := range e.Edits {
		item := historyItem{
			HistoryRecord: inbox.HistoryRecord{At: edit.At, Kind: inbox.HistoryEdited},
			By:            edit.By,
			Reason:        edit.Reason,
		}

		isSameEdit := func(h historyItem) bool { return h.Kind == item.Kind && h.At.Equal(edit.At) }
		if i := slices.IndexFunc(items, isSameEdit); i >= 0 {
			items[i] = item
		} else if i := slices.IndexFunc(items, func(h historyItem) bool { return h.At.After(edit.At) }); i >= 0 {
			items = slices.Insert(items, i, item)
		} else {
			items = append(items, item)
		}
	}

	return items
}

// LastKind returns the kind of the newest history record, or "".
func (e eventDetails) LastKind() inbox.HistoryKind {
	if len(e.History) == 0 {
		return ""
	}

	return e.History[len(e.History)-1].Kind
}

// HasUnlistedError reports whether the history lacks the last error, because its attempt has no history record. The
// error of unpublished outputs has its own place on the page.
func (e eventDetails) HasUnlistedError() bool {
	return e.LastError != "" && !e.IsUnpublished() &&
		!slices.ContainsFunc(e.History, func(r inbox.HistoryRecord) bool { return r.Error == e.LastError })
}

// WasErasedLater reports whether the event was already handled or given up when it was erased.
func (e eventDetails) WasErasedLater() bool {
	return e.Erasure != nil && (e.Resolution == nil || e.Resolution.Kind != inbox.ResolutionErased)
}
