package histories_test

import (
	"maps"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox"
)

// checkInvariants runs after every step.
func (h *history) checkInvariants() {
	h.reread()

	byEvent, byMessage := h.effects()

	h.checkNothingIsLost(byMessage)
	h.checkNothingIsDoubled(byEvent)
	h.checkErasedDataIsGone()
}

// reread returns the keys under which a table has changed since the last call.
func (h *history) reread() (before tables, changed []inbox.Key) {
	before, h.rows = h.rows, h.readTables()

	all := maps.Clone(h.rows)
	maps.Copy(all, before)

	for _, key := range sortedKeys(all) {
		old, now := before[key], h.rows[key]
		if old != now {
			changed = append(changed, key)
		}

		if old.event != now.event || old.processed != now.processed {
			h.isRecent[key] = !strings.HasPrefix(now.processed, longAgo[:4])
		}
	}

	return before, changed
}

func sortedKeys[V any](m map[inbox.Key]V) []inbox.Key {
	return slices.SortedFunc(maps.Keys(m), func(a, b inbox.Key) int { return slices.Compare(a[:], b[:]) })
}

// Each acked message has its effect, or a stored copy, or an operator's action that names it.
func (h *history) checkNothingIsLost(effects map[sent]int) {
	var stored string
	for _, r := range h.rows {
		stored += r.message
	}

	for c, earlier := range h.owed {
		h.require(effects[c] > earlier || strings.Contains(stored, c.marker()), c.event, "%s is lost", c.marker())
	}
}

// An effect or a call of Once repeats only after a forgetting or a purge.
func (h *history) checkNothingIsDoubled(effects map[event]int) {
	for e, n := range effects {
		h.require(n <= h.settled[e]+1, e, "%v has a second effect", e)
	}

	for _, e := range h.calls.Take() {
		h.require(!h.isCalled[e], e, "%v has repeated its call of Once", e)
		h.isCalled[e] = true
	}
}

// A replay leaves each key's newest value.
func (h *history) checkOrder(handled []string) {
	older, newer := slices.Index(handled, "v1"), slices.Index(handled, "v2")
	h.require(newer < 0 || older < newer, event{}, "the replay has run %v", handled)
}

// Unless the operator has chosen to keep them, no stored message runs before the replay, and no unpublished event misses it.
func (h *history) checkNothingOvertakes(w inbox.Window) {
	for key, r := range h.rows {
		isWaiting := r.message != "" && !r.isLetter() && (r.died == "" || r.id != unorderedID)
		isSkipped := r.isUnpublished && !r.isPlaceholder() && (w.All || h.isRecent[key])
		h.require(r.consumer != w.Consumer || !isWaiting && !isSkipped, r.event, "%v was kept unasked", r.event)
	}
}

// Erased data is in no table that the database lists, and does not come back with a redelivery.
func (h *history) checkErasedDataIsGone() {
	if len(h.erased) == 0 {
		return
	}

	for dumped := range strings.Lines(h.db.Dump(h.t)) {
		for _, marker := range markers.FindAllString(dumped, -1) {
			table, _, _ := strings.Cut(dumped, ":")
			h.require(!h.erased[sentOf(marker)], sentOf(marker).event, "%s was erased, but is in %s", marker, table)
		}
	}
}

// An erasure keeps the data of all messages that it may not reach.
func (h *history) checkOthersStay(before tables, mayGo func(sent) bool) {
	for key, r := range before {
		for _, c := range r.persons() {
			h.require(mayGo(c) || slices.Contains(h.rows[key].persons(), c), c.event, "%s was erased too", c.marker())
		}
	}
}

// An action changes exactly the records that its preview has named, and their placeholders. A refused action names none.
func (h *history) checkPreview(named []inbox.Key, before tables, changed []inbox.Key) {
	for _, key := range changed {
		r := before[key]
		h.require(slices.Contains(named, key) || r.isPlaceholder(), r.event, "%v has changed, but was not named", r.event)
	}

	for _, key := range named {
		h.require(slices.Contains(changed, key), before[key].event, "%v was named, but has not changed", before[key].event)
	}
}

// A window counts each of its records once, and selects none that a replay would get wrong.
func (h *history) checkWindow(w inbox.Window, count inbox.Forgotten, selected []inbox.Key) {
	var records int64

	for key, r := range h.rows {
		isIn := r.consumer == w.Consumer && !r.isPlaceholder() && (w.All || h.isRecent[key])
		if isIn {
			records++
		}

		isProtected := r.isEdited() || r.isUnpublished || h.abandoned[key] && r.message != ""
		h.require(isIn && !isProtected || !slices.Contains(selected, key), r.event, "the window has selected %v", r.event)
	}

	counted := count.Events + count.Stored + count.Dead + count.Unpublished + count.Resolved + count.Edited
	h.require(counted == records, event{}, "the window has %d records, but has counted %+v", records, count)
}
