package histories_test

import (
	"database/sql"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The model predicts no state. It knows what the broker, the handlers and the operator have done, and reads the tables
// with its own SQL.

// The ids "v1" and "v2" share an ordering key. These ids have another key, and none.
const timedID, unorderedID = "01JH2Y3Z4A5B6C7D8E9F0G1H2J", "unordered"

// sentAt is the time that WithEventTime gives to unorderedID, whose names therefore do not give its key.
var sentAt = time.Date(2025, 1, 8, 8, 0, 0, 0, time.UTC)

// event has the id that a handler sees, which for a requeued letter is the letter's id.
type event struct{ consumer, id string }

// base returns the event of a letter, or else e.
func (e event) base() event {
	id, _, _ := strings.Cut(e.id, "#")

	return event{e.consumer, id}
}

func (e event) from(source string) inbox.Event {
	at, _ := identity.TimeOf(e.base().id)
	if e.base().id == unorderedID {
		at = sentAt
	}

	return inbox.Event{Consumer: e.consumer, Source: source, ID: e.id, Time: at}
}

func (e event) key(source string) inbox.Key { return inbox.KeyOf(e.from(source)) }

// sent is a message. Ann's and Bob's messages collide if they have the same id.
type sent struct {
	event
	person string
}

// marker is in all data of a message: the payload, the metadata, the error, the result of Once and the output.
func (c sent) marker() string { return fmt.Sprintf("@%s.%s.%s@", c.consumer, c.id, c.person) }

var markers = regexp.MustCompile(`@(\w+)\.(\w+)\.(ann|bob)@`)

func sentOf(marker string) sent {
	parts := markers.FindStringSubmatch(marker)

	return sent{event{parts[1], parts[2]}, parts[3]}
}

// history is a database, and the facts that the invariants need about its past.
type history struct {
	t        *testing.T
	random   *rand.Rand
	db       *testdb.DB
	operator *inbox.Inbox

	consumer string   // or "" for both
	ids      []string // in the order of the topic
	actions  []action // each as often as its weight says

	name  string // of the seed
	lines []line
	rows  tables // after the last step

	source     string
	isPaused   bool
	isImported map[event]bool
	abandoned  map[inbox.Key]bool // the messages that a killed worker has leased
	deployedAt time.Time          // the start of a window
	isRecent   map[inbox.Key]bool // the records that have got their time since then

	wasSent   map[sent]bool
	owed      map[sent]int   // an acked message must have more than this number of effects, or a stored copy
	excused   map[sent]bool  // an operator's action has named the message, and its record is still there
	erased    map[sent]bool  // the message's data must be in no table
	isSkipped map[event]bool // an erasure has left a record
	settled   map[event]int  // the number of effects when the event was last forgotten or purged
	isCalled  map[event]bool // the function of Once has run, and nobody has asked to delete its result
	calls     running.List[event]
}

func newHistory(t *testing.T, db *testdb.DB, seed, number uint64) *history {
	t.Helper()

	db.SetMaxOpenConns(0)

	tools := testdb.Reopen(t, db.Engine, db.DSN, db.Schema)
	tools.SetDuration(t, "Erase", time.Nanosecond)
	tools.SetDuration(t, "Resend", time.Nanosecond) // so that outputs can be discarded at once

	h := &history{
		t: t, random: rand.New(rand.NewPCG(seed, number)), db: db, operator: tools.New(t, withEventTime, inbox.WithLogger(running.Log(t))),
		name: fmt.Sprintf("history %d of -seed %d", number, seed), source: source,
		isImported: map[event]bool{}, abandoned: map[inbox.Key]bool{}, wasSent: map[sent]bool{}, owed: map[sent]int{}, excused: map[sent]bool{},
		erased: map[sent]bool{}, isSkipped: map[event]bool{}, settled: map[event]int{}, isCalled: map[event]bool{},
	}
	h.beginWindow()

	return h
}

// line is a step of a history. Its subject is zero if the step concerns all events.
type line struct {
	subject event
	text    string
}

func (h *history) note(subject event, format string, args ...any) {
	h.lines = append(h.lines, line{subject.base(), fmt.Sprintf(format, args...)})
}

// require ends a history that has broken an invariant, and prints the steps that concern the subject.
func (h *history) require(holds bool, subject event, format string, args ...any) {
	if holds {
		return
	}

	var steps strings.Builder

	for i, l := range h.lines {
		if subject == (event{}) || l.subject == (event{}) || l.subject == subject.base() || i == len(h.lines)-1 {
			fmt.Fprintf(&steps, "\n%3d. %s", i+1, l.text)
		}
	}

	h.t.Fatalf("%s: %s%s", h.name, fmt.Sprintf(format, args...), &steps)
}

// row is what the tables have under one key.
type row struct {
	event                    // zero without a record
	source, processed        string
	message, died, lastError string
	steps, results, outputs  string
	isUnpublished            bool
}

func (r row) isRecorded() bool    { return r.consumer != "" }
func (r row) isLetter() bool      { return r.event != r.base() }
func (r row) isPlaceholder() bool { return strings.Contains(r.steps, "(current identity)") }
func (r row) isEvent() bool       { return r.isRecorded() && !r.isPlaceholder() }
func (r row) isEdited() bool      { return strings.Contains(r.steps, "original message") }
func (r row) isRefusal() bool {
	return strings.Contains(r.lastError+r.results, "letter of a refused event")
}

// persons returns the messages whose data the row has.
func (r row) persons() (found []sent) {
	for _, marker := range markers.FindAllString(r.message+r.lastError+r.results+r.outputs, -1) {
		found = append(found, sentOf(marker))
	}

	return found
}

type tables map[inbox.Key]row

func (h *history) readTables() tables {
	all := make(tables)

	read := func(table, columns string, add func(r *row, values [4]sql.NullString)) {
		rows, err := h.db.QueryContext(h.t.Context(), "SELECT t.key, "+columns+" FROM "+h.db.Table(table)+" AS t ORDER BY 1, 2")
		require.OK(h.t, err)

		defer rows.Close()

		for rows.Next() {
			var (
				key uuid.UUID
				v   [4]sql.NullString
			)

			require.OK(h.t, rows.Scan(&key, &v[0], &v[1], &v[2], &v[3]))

			r := all[inbox.Key(key)]
			add(&r, v)
			all[inbox.Key(key)] = r
		}

		require.OK(h.t, rows.Err())
	}

	read("inbox", "consumer, event_id, source, processed_at", func(r *row, v [4]sql.NullString) {
		r.event, r.source, r.processed = event{v[0].String, v[1].String}, v[2].String, v[3].String
	})
	read("inbox_payloads", "message, dead_at, last_error, 0", func(r *row, v [4]sql.NullString) {
		r.message, r.died, r.lastError = v[0].String, v[1].String, v[2].String
	})
	read("inbox_steps", "step, result, 0, 0", func(r *row, v [4]sql.NullString) {
		r.steps, r.results = r.steps+v[0].String, r.results+v[1].String
	})

	waitsSince := "waits_since"
	if h.db.Engine.Dialect == inbox.SQLite {
		waitsSince = "(SELECT waits_since FROM inbox_waiting AS w WHERE w.key = t.key)"
	}

	read("inbox_outputs", "messages, "+waitsSince+", 0, 0", func(r *row, v [4]sql.NullString) {
		r.outputs, r.isUnpublished = v[0].String, v[1].Valid
	})

	return all
}

// effects counts the effects of an event's id, and of a message under any id.
func (h *history) effects() (byEvent map[event]int, byMessage map[sent]int) {
	byEvent, byMessage = map[event]int{}, map[sent]int{}

	for effect, n := range h.db.Effects(h.t) {
		words := strings.Fields(effect)
		e := event{words[0], words[1]}
		byEvent[e] += n
		byMessage[sent{e.base(), words[2]}] += n
	}

	return byEvent, byMessage
}

func bothOf(e event) []sent { return []sent{{e.base(), "ann"}, {e.base(), "bob"}} }

// send notes a delivery, which may bring back the data of an event without a record.
func (h *history) send(c sent) {
	h.wasSent[c] = true

	if !h.isSkipped[c.event] {
		delete(h.erased, c)
	}
}

// noteAck follows the ack of a message, which had that many effects before. A duplicate owes no further effect.
func (h *history) noteAck(c sent, effectsBefore int) {
	if _, isOwed := h.owed[c]; !isOwed && !h.excused[c] {
		h.owed[c] = max(effectsBefore-1, 0)
	}
}

// excuse notes that an operator has given up a record: a letter's message, or every message with an event's id.
func (h *history) excuse(r row) {
	named := bothOf(r.event)
	if r.isLetter() {
		named = r.persons()
	}

	for _, c := range named {
		delete(h.owed, c)
		h.excused[c] = true
	}
}

// release notes that a record was forgotten or purged, so that its event may run again.
func (h *history) release(r row) {
	byEvent, _ := h.effects()
	h.settled[r.event] = byEvent[r.event]

	delete(h.isSkipped, r.event)

	for _, c := range bothOf(r.event) {
		if r.message != "" && !r.isLetter() || r.isLetter() && strings.Contains(r.message, c.marker()) {
			delete(h.owed, c)
		}

		// A given-up letter stays on record, and its message remains a duplicate of it.
		if !r.isLetter() && !h.hasSettledLetter(r.event) {
			delete(h.excused, c)
		}
	}
}

func (h *history) hasSettledLetter(e event) bool {
	for _, r := range h.rows {
		if r.isLetter() && r.base() == e && r.processed != "" {
			return true
		}
	}

	return false
}
