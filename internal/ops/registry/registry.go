// Package registry records the settings behind each consumer's event keys, and reports changes that repeat or skip
// events. Handlers only note their consumer in memory; a timer talks to the database shortly afterwards.
package registry

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/heartbeat"
	"github.com/watermill-inbox/inbox/internal/store"
)

const (
	maxPending   = 256 // the most consumers that may wait for their registration
	writeTimeout = 30 * time.Second
	lockedPause  = 100 * time.Millisecond
	retryDelay   = time.Minute
	reportedFor  = 24 * time.Hour // how long Conflicts returns a conflict
)

// Each consumer's [record] is stored in a note, which is a named row of the upkeep table. The note's name is notePrefix
// followed by the consumer's printable name.
const notePrefix = "consumer "

// Settings are the options of an inbox that are compared.
type Settings struct {
	Options           string        `json:"options"` // the names of the options that affect keys
	Retention         time.Duration `json:"retention"`
	HasFormerIdentity bool          `json:"-"`
}

// Registry has the consumers of one inbox. It is safe for concurrent use.
type Registry struct {
	db       *store.DB
	settings Settings
	seen     sync.Map // the printable names of the consumers that Note has seen
	pending  atomic.Int32
	writing  sync.Mutex // serializes registrations, so that they use only one connection
}

// sighting is the first message of a consumer in this process.
type sighting struct {
	consumer, topic string
	topicIsSource   bool
	sample          sample
}

// New returns a registry without connecting.
func New(db *store.DB, s Settings) *Registry {
	return &Registry{db: db, settings: s}
}

// Note notes the consumer of an event, without blocking. ctx is the message's context.
func (r *Registry) Note(ctx context.Context, ev identity.Event) {
	name := identity.Printable(ev.Consumer)
	if r.HasSeen(name) {
		return
	}

	if _, seen := r.seen.LoadOrStore(name, true); seen {
		return
	}

	s := sighting{consumer: name, sample: sample{Source: identity.Printable(ev.Source), Notation: notationOf(ev.ID)}}

	// Record the topic only if the handler names the consumer, because a name from WithConsumer may span topics.
	if message.HandlerNameFromCtx(ctx) == ev.Consumer {
		topic := message.SubscribeTopicFromCtx(ctx)
		s.topic = identity.Printable(topic)
		s.topicIsSource = topic == ev.Source
	}

	pending := r.pending.Add(1)
	if pending > maxPending { // a later message tries again
		r.pending.Add(-1)
		r.seen.Delete(name)

		return
	}

	// Keep the values of the message's context. Without them, a driver wrapper such as inboxtest's would conclude that
	// a handler has dropped its context.
	values := context.WithoutCancel(ctx)
	time.AfterFunc(r.db.Timing.Settle, func() { r.registerAndReport(values, s) })
}

// HasSeen reports whether Note has got an event of the consumer with this printable name.
func (r *Registry) HasSeen(name string) bool {
	_, seen := r.seen.Load(name)

	return seen
}

// registerAndReport registers a consumer, and logs its conflict. After a failure, a message tries again when retryDelay
// has passed.
func (r *Registry) registerAndReport(ctx context.Context, s sighting) {
	defer r.pending.Add(-1)

	r.writing.Lock()
	defer r.writing.Unlock()

	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()

	fields := watermill.LogFields{"consumer": s.consumer}

	c, err := r.register(ctx, s)
	// Another replica's registration may hold the lock.
	for err != nil && ctx.Err() == nil && r.db.Engine.ClassifyError(err) == store.Locked {
		store.Sleep(ctx, lockedPause)

		c, err = r.register(ctx, s)
	}

	switch {
	case err != nil: // Check and the upkeep use the same table, and report the cause
		r.db.Settings.Logger.Debug("Inbox could not record a consumer's settings",
			fields.Add(watermill.LogFields{"err": err}))
		time.AfterFunc(retryDelay, func() { r.seen.Delete(s.consumer) })
	case c.exists():
		r.db.Settings.Advice.WarnOfConflict(c.warning, fields)
	}
}

// register replaces a consumer's record, and returns its conflict with the earlier records.
func (r *Registry) register(ctx context.Context, s sighting) (found conflict, err error) {
	err = r.db.Write(ctx, func(tx *store.Tx) error {
		if err := r.db.Upkeep.LockNote(ctx, tx, notePrefix+s.consumer); err != nil {
			return err
		}

		schema, err := r.db.Upkeep.CurrentSchema(ctx, tx)
		if err != nil {
			return err
		}

		stored, now, err := r.load(ctx, tx)
		if err != nil {
			return err
		}

		current := record{
			Settings: r.settings, Topic: s.topic, TopicIsSource: s.topicIsSource,
			Program: heartbeat.Program(), Schema: schema,
			Recorded: now, Conflict: stored[s.consumer].Conflict, Sample: &s.sample,
		}

		found = r.findConflict(s.consumer, current, stored)
		if found.exists() {
			found.Noticed = now
			current.Conflict = found
		}

		encoded, err := json.Marshal(current)
		if err != nil {
			return err
		}

		return r.db.Upkeep.WriteNotes(ctx, tx, []store.Note{{Name: notePrefix + s.consumer, Text: string(encoded)}})
	})

	return found, err
}

func (r *Registry) load(ctx context.Context, tx *store.Tx) (stored map[string]record, now store.Time, err error) {
	rows, err := r.db.Upkeep.Notes(ctx, tx, notePrefix)
	if err != nil {
		return nil, 0, err
	}

	stored = make(map[string]record, len(rows))

	for _, row := range rows {
		var rec record
		if json.Unmarshal([]byte(row.Text), &rec) == nil { // skips the empty row that LockNote has just created
			stored[strings.TrimPrefix(row.Name, notePrefix)] = rec
		}
	}

	now, err = r.db.Upkeep.Clock(ctx, tx)

	return stored, now, err
}

// Conflicts returns the conflicts that any process has noticed within the last day.
func (r *Registry) Conflicts(ctx context.Context) (risks []store.SchemaRisk, err error) {
	stored, now, err := r.read(ctx)

	for _, name := range slices.Sorted(maps.Keys(stored)) {
		if c := stored[name].Conflict; c.exists() && now.Time().Sub(c.Noticed.Time()) < reportedFor {
			problem := fmt.Sprintf("consumer %q %s", name, c.Problem)
			risks = append(risks, store.SchemaRisk{Name: "identity", Problem: problem, Fix: c.remedy()})
		}
	}

	return risks, err
}

// LongestRetention returns the longest retention that a consumer has recorded, or 0.
func (r *Registry) LongestRetention(ctx context.Context) (longest time.Duration, err error) {
	stored, _, err := r.read(ctx)
	for _, rec := range stored {
		longest = max(longest, rec.Retention)
	}

	return longest, err
}

// read loads the consumers' records and the database's time in a new transaction.
func (r *Registry) read(ctx context.Context) (stored map[string]record, now store.Time, err error) {
	err = r.db.Read(ctx, func(tx *store.Tx) (err error) {
		stored, now, err = r.load(ctx, tx)

		return err
	})
	if r.db.Engine.ClassifyError(err) == store.Forbidden { // the check of privileges reports this error
		return nil, 0, nil
	}

	return stored, now, err
}

// record is what the last process of a consumer has stored, as JSON. Other versions read it, so fields may only be
// added.
type record struct {
	Settings

	Topic         string     `json:"topic"`
	TopicIsSource bool       `json:"topic_is_source"`
	Program       string     `json:"program"`
	Schema        string     `json:"schema"` // the schema of the service's own tables
	Recorded      store.Time `json:"recorded"`
	Conflict      conflict   `json:"conflict,omitzero"` // the latest conflict
	Sample        *sample    `json:"sample,omitempty"`  // nil if an earlier version wrote the record
}

// sample describes the first event of a process, for the check of imports.
type sample struct {
	Source   string   `json:"source"`
	Notation notation `json:"notation"` // how the event's id is written
}

type conflict struct {
	Name    string     `json:"name"` // the warning's name; earlier versions leave it empty
	Problem string     `json:"problem"`
	Fix     string     `json:"fix"`
	Noticed store.Time `json:"noticed"`

	warning advice.Warning // set only in the process that has found the conflict
}

// exists reports false for the zero value, which stands for no conflict.
func (c conflict) exists() bool { return c.Problem != "" }

// remedy returns the fix, with a link to the manual if the name is known.
func (c conflict) remedy() string {
	if c.Name == "" {
		return c.Fix
	}

	return c.Fix + "; see " + advice.Link(c.Name)
}

func conflictOf(w advice.Warning) conflict {
	return conflict{Name: w.Name, Problem: w.Problem, Fix: w.Fix, warning: w}
}

// retiredAfter is the time without a start after which a consumer is no longer compared with other consumers.
const retiredAfter = 30 * 24 * time.Hour

func (r record) isSameService(other record) bool {
	return r.Program == other.Program && r.Schema == other.Schema
}

// findConflict returns the most serious conflict of a consumer with the stored records, or the zero value.
func (r *Registry) findConflict(name string, current record, stored map[string]record) conflict {
	previous, known := stored[name]
	if known {
		if c := current.compare(previous); c.exists() {
			return c
		}
	}

	for _, otherName := range slices.Sorted(maps.Keys(stored)) {
		other := stored[otherName]
		// Compare only with consumers that this process does not run, and that have started recently.
		if r.HasSeen(otherName) || current.Recorded.Time().Sub(other.Recorded.Time()) > retiredAfter {
			continue
		}

		sameService := current.isSameService(other)
		sameTopic := current.Topic != "" && current.Topic == other.Topic

		switch {
		case sameService && sameTopic && !known && !current.HasFormerIdentity:
			return conflictOf(advice.RenamedConsumer.With(otherName))
		case !sameService && current.Retention != other.Retention:
			return conflictOf(advice.DifferentRetention.With(otherName))
		}
	}

	return conflict{}
}

// compare returns the conflict between two processes of one consumer.
func (r record) compare(previous record) conflict {
	switch {
	case !r.isSameService(previous):
		return conflictOf(advice.SharedConsumer.With(previous.Program, previous.Schema, r.Program, r.Schema))
	case !r.HasFormerIdentity && r.Options != previous.Options:
		return conflictOf(advice.ChangedSetting.With("identity options", previous.Options, r.Options))
	case !r.HasFormerIdentity && r.TopicIsSource && previous.TopicIsSource && r.Topic != previous.Topic:
		return conflictOf(advice.ChangedSetting.With("topic", previous.Topic, r.Topic))
	case r.Retention > 0 && r.Retention < previous.Retention:
		return conflictOf(advice.ShortenedRetention.With(previous.Retention, r.Retention))
	default:
		return conflict{}
	}
}

// Names returns the printable names of the consumers that any process has registered, in order.
func (r *Registry) Names(ctx context.Context) ([]string, error) {
	stored, _, err := r.read(ctx)

	return slices.Sorted(maps.Keys(stored)), err
}
