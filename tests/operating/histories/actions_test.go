package histories_test

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"uuid"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// action is a kind of step. Its target is a record, or an event without a record.
type action struct {
	name   string
	weight int
	run    func(h *history, key inbox.Key, e event)
}

var actions = []action{
	{"deliver", 22, (*history).deliver},
	{"requeue", 3, (*history).requeue},
	{"edit", 5, (*history).edit},
	{"discard", 3, (*history).discard},
	{"cancel", 2, (*history).cancel},
	{"decide by filter", 2, (*history).decideByFilter},
	{"erase", 7, (*history).erase},
	{"forget", 3, (*history).forget},
	{"replay", 6, (*history).replay},
	{"purge", 3, (*history).purge},
	{"expire", 2, (*history).expire},
	{"import", 1, (*history).importEvent},
	{"pause", 1, (*history).togglePause},
	{"kill a worker", 2, (*history).killWorker},
	{"deploy", 3, (*history).deploy},
}

func pick[T any](h *history, these ...T) T { return these[h.random.IntN(len(these))] }

func (h *history) oneIn(n int) bool { return h.random.IntN(n) == 0 }

func (h *history) deliver(_ inbox.Key, e event) {
	c, end := sent{e.base(), pick(h, "ann", "ann", "bob")}, pick(h, succeed, succeed, fail, refuse, refuse, die)
	h.note(e, "deliver %s, whose handler %s", c.marker(), end)
	h.deliverAll(end, c)
}

// deliverAll returns the ids that the view has handled, in their order.
func (h *history) deliverAll(end ending, messages ...sent) (handled []string) {
	_, effects := h.effects()

	for _, c := range messages {
		h.send(c)
	}

	var isAcked []bool

	bill := func(ib *inbox.Inbox) {
		isAcked = h.bill(ib, end, messages...)
		h.reread()
	}

	switch {
	case messages[0].consumer == view:
		handled, isAcked = h.runView(end, messages...), slices.Repeat([]bool{true}, len(messages))
	case end != succeed && end != die && h.oneIn(2):
		h.note(event{}, "its process writes a heartbeat, and does the upkeep")
		h.runUpkeep(bill)
		defer h.notePurge()
	case h.oneIn(3):
		second := h.start(billing)
		beside := running.Go(func() []bool { return h.bill(second, end, messages...) })
		bill(h.start(billing))
		require.Await(h.t, "the second instance", beside)
	default:
		bill(h.start(billing))
	}

	for i, c := range messages {
		if isAcked[i] {
			h.noteAck(c, effects[c])
		}
	}

	return handled
}

// byKey runs an action that must change the record if it counts it, and nothing else.
func (h *history) byKey(name string, key inbox.Key, e event, act func() (int64, error)) (wasFound bool) {
	h.note(e, "%s %v", name, e)

	n, err := act()
	require.OK(h.t, err)

	before, changed := h.reread()
	h.checkPreview(slices.Repeat([]inbox.Key{key}, int(n)), before, changed)

	if n > 0 && (name == "discard" || name == "cancel") {
		h.excuse(before[key])
	}

	return n > 0
}

func (h *history) requeue(key inbox.Key, e event) {
	requeue := h.operator.Requeue
	if h.rows[key].isLetter() && e.consumer == view && h.rows[key].died != "" {
		requeue = h.operator.RequeueCollisions
	}

	h.byKey("requeue", key, e, func() (int64, error) { return requeue(h.t.Context(), key) })
	h.letViewWork()
}

func (h *history) letViewWork() {
	end := pick(h, succeed, succeed, fail, refuse)
	h.note(event{}, "the view's handler %s", end)
	h.runView(end)
}

func (h *history) edit(key inbox.Key, e event) {
	if e.consumer != view || h.rows[key].died == "" {
		return
	}

	letter := testdb.Entries(h.t, h.operator, inbox.Filter{Keys: []inbox.Key{key}})[0]
	h.byKey("edit", key, e, func() (int64, error) {
		return 1, h.operator.RequeueEdited(h.t.Context(), key, letter.Revision, append(letter.Message.Payload, " edited"...))
	})

	if !h.oneIn(3) {
		h.letViewWork()
	}
}

func (h *history) discard(key inbox.Key, e event) {
	h.byKey("discard", key, e, func() (int64, error) { return h.operator.Discard(h.t.Context(), key) })
}

func (h *history) cancel(key inbox.Key, e event) {
	h.byKey("cancel", key, e, func() (int64, error) { return h.operator.Cancel(h.t.Context(), key) })
}

var matches = regexp.MustCompile(`(\d+) [a-z ]+ match`)

func (h *history) decideByFilter(_ inbox.Key, e event) {
	args := []string{pick(h, "discard", "cancel", "requeue"), "--all", "--consumer", e.consumer}
	h.note(event{}, "inbox %s", strings.Join(args, " "))

	var counted int

	preview, _ := h.command(args...)
	if found := matches.FindStringSubmatch(preview); found != nil {
		counted, _ = strconv.Atoi(found[1])
	}

	before, changed := h.reread()
	h.checkPreview(nil, before, changed)
	h.command(append(args, "--yes")...)

	for key := range h.abandoned { // the command says that it has skipped a leased message
		if args[0] == "cancel" && before[key].consumer == e.consumer && before[key].message != "" {
			counted--
		}
	}

	before, changed = h.reread()
	h.require(len(changed) == counted, event{}, "%d events have changed after the preview %q", len(changed), preview)

	for _, key := range changed {
		h.require(before[key].consumer == e.consumer, before[key].event, "another consumer's event has changed")

		if args[0] != "requeue" {
			h.excuse(before[key])
		}
	}
}

var listedKeys = regexp.MustCompile(`(?m)^[0-9a-f-]{36}`)

// erase names a letter, or else an event by the key of its record. Without a record, and after an import, nothing links
// the two identities, so it names both.
func (h *history) erase(key inbox.Key, e event) {
	target, keys := h.rows[key], []inbox.Key{key}
	if !target.isLetter() && (!target.isRecorded() || h.isImported[e]) {
		keys = []inbox.Key{e.key(source), e.key(newSource)}
	}

	h.note(e, "erase %v from %q", e, target.source)

	var preview string

	if len(keys) == 1 && (hasLetter(h.rows, bothOf(e)[0]) || hasLetter(h.rows, bothOf(e)[1])) {
		preview, _ = h.command("erase", key.String())
	}

	isRefused := false

	if !target.isRecorded() && h.source == source && h.oneIn(2) {
		h.note(e, "the operator gives the command line the id")
		_, succeeded := h.command("erase", e.id, "--consumer", e.consumer, "--yes")
		isRefused = !succeeded
	} else if _, err := h.operator.Erase(h.t.Context(), keys...); err != nil {
		require.ErrorIs(h.t, err, inbox.ErrInFlight)

		isRefused = true
	}

	before, changed := h.reread()

	if isRefused {
		h.note(e, "the erasure is refused")
		h.checkPreview(nil, before, changed)

		return
	}

	for _, changedKey := range changed {
		r := before[changedKey]
		isNamed := preview == "" || !r.isLetter() || len(r.persons()) == 0 || slices.Contains(listedKeys.FindAllString(preview, -1), changedKey.String())
		h.require(isNamed, e, "the letter %v was erased, but the preview was %q", r.event, preview)

		if now := h.rows[changedKey]; now.isRecorded() {
			r.event = now.event
			h.excuse(r)
		}

		if r.isLetter() {
			delete(h.isCalled, r.event)
		}
	}

	isShared := h.wasSent[sent{e.base(), "ann"}] && h.wasSent[sent{e.base(), "bob"}]

	switch {
	case !target.isLetter(), target.isRefusal() && !isShared && h.hasOneIdentity(target):
		delete(h.isCalled, e.base())
		h.checkOthersStay(before, func(c sent) bool { return c.event == e.base() })

		for _, c := range bothOf(e) {
			h.erased[c] = true
		}

		h.isSkipped[e.base()] = h.rows[e.base().key(source)].isEvent() || h.rows[e.base().key(h.source)].isEvent()
		h.require(!target.isRefusal() || h.rows[e.base().key(target.source)].processed != "", e, "the refused event has no record")
	case target.isRefusal(): // the results under a shared id may be either person's
		delete(h.isCalled, e.base())
		h.checkOthersStay(before, func(c sent) bool {
			return c.event == e.base() && (slices.Contains(target.persons(), c) || !hasLetter(before, c))
		})
	default:
		h.checkOthersStay(before, func(c sent) bool { return slices.Contains(target.persons(), c) })
	}
}

func (h *history) hasOneIdentity(r row) bool { return r.source == h.source && h.source == source }

func hasLetter(rows tables, c sent) bool {
	for _, r := range rows {
		if r.isLetter() && strings.Contains(r.message, c.marker()) {
			return true
		}
	}

	return false
}

func (h *history) forget(key inbox.Key, e event) {
	r := h.rows[key]
	if !r.isRecorded() {
		return
	}

	h.byKey("forget", key, e, func() (int64, error) {
		_, err := h.operator.Forget(h.t.Context(), e.from(r.source))

		return 1, err
	})
	h.release(r)
	delete(h.isCalled, e)
	delete(h.abandoned, key)
}

func (h *history) beginWindow() {
	h.deployedAt = time.Now().Truncate(time.Millisecond).Add(2 * time.Millisecond) // SQLite's times have no finer unit
	h.isRecent = map[inbox.Key]bool{}

	require.Eventually(h.t, "the window's start", func() bool { return time.Since(h.deployedAt) > time.Millisecond })
}

// replay counts a window, forgets it, and delivers Ann's messages again.
func (h *history) replay(_ inbox.Key, e event) {
	choices := []inbox.Choice{"", inbox.ChoiceKeep, inbox.ChoiceDelete}
	w := inbox.Window{Consumer: e.consumer, All: h.oneIn(2), Unfinished: pick(h, choices...), Results: pick(h, choices...), CountOnly: true}
	h.note(event{}, "forget a window of %s: all %t, unfinished %q, results %q", w.Consumer, w.All, w.Unfinished, w.Results)

	if !w.All {
		w.Since = h.deployedAt
	}

	var selected []inbox.Key

	w.Selected = func(e inbox.Entry) { selected = append(selected, e.Key) }
	count, err := h.operator.ForgetWindow(h.t.Context(), w)
	require.OK(h.t, err)
	h.checkWindow(w, count, selected)

	w.CountOnly, w.Selected = false, nil
	_, err = h.operator.ForgetWindow(h.t.Context(), w)
	h.require((err == nil) == (count.Undecided == nil), event{}, "the count has said %v, and the action %v", count.Undecided, err)

	before, changed := h.reread()
	if errors.Is(err, inbox.ErrUndecided) {
		h.note(event{}, "the window is refused")
		h.checkPreview(nil, before, changed)

		return
	}

	require.OK(h.t, err)
	h.checkPreview(selected, before, changed)

	if w.Unfinished != inbox.ChoiceKeep {
		h.checkNothingOvertakes(w)
	}

	for _, key := range selected {
		r := before[key]
		h.require(r.message == "" || w.Unfinished == inbox.ChoiceDelete, r.event, "%v was deleted unasked", r.event)
		h.require(!h.isCalled[r.event] || w.Results != "", r.event, "the result of %v needed a choice", r.event)
		h.release(r)

		if w.Results == inbox.ChoiceDelete {
			delete(h.isCalled, r.event)
		}
	}

	h.note(event{}, "replay Ann's messages")

	var topic []sent
	for _, id := range h.ids {
		topic = append(topic, sent{event{e.consumer, id}, "ann"})
	}

	if _, err := h.operator.Requeue(h.t.Context(), dueLater(h)...); err != nil { // their backoff ends
		h.t.Fatal(err)
	}

	if handled := h.deliverAll(succeed, topic...); w.All && w.Unfinished != inbox.ChoiceKeep {
		h.checkOrder(handled)
	}
}

func dueLater(h *history) (keys []inbox.Key) {
	for key, r := range h.rows {
		if r.message != "" && r.died == "" {
			keys = append(keys, key)
		}
	}

	return keys
}

func (h *history) purge(inbox.Key, event) {
	h.note(event{}, "purge")
	h.beginWindow() // so that the latest record is in the past

	_, err := h.operator.Purge(h.t.Context(), 0)
	require.OK(h.t, err)
	h.notePurge()
}

// notePurge accepts what a retention may delete: finished records, and results.
func (h *history) notePurge() {
	before, changed := h.reread()

	for _, key := range changed {
		r, now := before[key], h.rows[key]

		switch isNeedless := r.isRefusal() && r.message != ""; {
		case r.died != "" && now.processed != "":
			h.excuse(r)
		case r.isRecorded() && !now.isRecorded() && !isNeedless:
			h.require(r.message == "" && !r.isUnpublished, r.event, "the unfinished %v was purged", r.event)
			h.release(r)
			delete(h.isCalled, r.event)
		}

		for _, c := range r.persons() {
			if !r.isRecorded() && strings.Contains(r.steps, "mail") && !strings.Contains(now.steps, "mail") {
				delete(h.isCalled, c.event)
			}
		}
	}

	for e := range h.isCalled { // the kept result of a forgotten letter has no record either
		if !strings.Contains(h.rows[e.key(source)].steps+h.rows[e.key(newSource)].steps, "mail") && e != e.base() {
			delete(h.isCalled, e)
		}
	}
}

const longAgo = "2025-01-08 09:00:00.000"

// expire lets a record or a dead letter outlast its retention, and the heartbeats theirs.
func (h *history) expire(key inbox.Key, e event) {
	h.note(event{}, "%v and the heartbeats expire", e)
	h.db.Exec(h.t, "DELETE FROM "+h.db.Table("inbox_upkeep")+" WHERE duty LIKE 'heartbeat%'")

	for _, entry := range testdb.Entries(h.t, h.operator, inbox.Filter{Keys: []inbox.Key{key}, Brief: true}) {
		if entry.State == inbox.StateDead && !entry.Blocking {
			h.db.SetDeadAt(h.t, time.Now().Add(-2*time.Hour), e.id)
		}
	}

	h.db.Exec(h.t, fmt.Sprintf("UPDATE %s SET processed_at = '%s' WHERE consumer = '%s' AND event_id = '%s' AND processed_at IS NOT NULL",
		h.db.Table("inbox"), longAgo, e.consumer, e.id))
	h.reread()
	h.runUpkeep(func(*inbox.Inbox) {})
	h.notePurge()
}

func (h *history) importEvent(_ inbox.Key, e event) {
	e = e.base()
	if h.rows[e.key(source)].isRecorded() {
		return
	}

	imported := h.byKey("import", e.key(h.source), e, func() (int64, error) {
		return h.operator.Import(h.t.Context(), func(yield func(inbox.Event, error) bool) {
			yield(e.from(h.source), nil)
		})
	})
	if imported {
		h.isImported[e] = true
		h.excuse(row{event: e})
	}
}

func (h *history) togglePause(inbox.Key, event) {
	if h.isPaused = !h.isPaused; h.isPaused {
		h.note(event{}, "pause the view")
		require.OK(h.t, h.operator.Pause(h.t.Context(), view))
	} else {
		h.note(event{}, "resume the view")
		require.OK(h.t, h.operator.Resume(h.t.Context(), view))
	}
}

// killWorker leaves a lease on each message that waits for its retry, or ends these leases.
func (h *history) killWorker(inbox.Key, event) {
	payloads := h.db.Table("inbox_payloads")

	if len(h.abandoned) > 0 {
		h.note(event{}, "the killed worker's leases end")
		h.db.Exec(h.t, "UPDATE "+payloads+" SET owner = NULL")
		clear(h.abandoned)

		return
	}

	h.note(event{}, "a killed worker keeps its leases")

	for _, e := range testdb.Unfinished(h.t, h.operator) {
		if time.Until(e.NextAttemptAt) > time.Minute {
			h.abandoned[e.Key] = true
			h.db.Exec(h.t, "UPDATE "+payloads+" AS p SET owner = p.key WHERE p.key = "+h.literal(e.Key))
		}
	}
}

func (h *history) literal(key inbox.Key) string {
	if h.db.Engine.Dialect == inbox.Postgres {
		return "'" + uuid.UUID(key).String() + "'"
	}

	return fmt.Sprintf("X'%x'", key[:])
}

// deploy begins a new window. The new version may change the events' source, and declare the former source.
func (h *history) deploy(inbox.Key, event) {
	if h.source == source && !h.oneIn(4) {
		h.source = newSource
		clear(h.isCalled) // Once uses the current identity
	}

	h.note(event{}, "deploy a version with the source %q", h.source)
	h.beginWindow()
}
