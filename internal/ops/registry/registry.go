// Package registry records the settings behind each consumer's event keys, and reports changes that repeat or skip
// events. Handlers only note their consumer in memory; a timer talks to the database shortly afterwards.
//
// The records also protect the services that share a table. They say which service owns a consumer (claim.go), and how
// long its rows must stay (retention.go).
package registry

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/timing"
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

// Settings are the options of an inbox that are compared.
type Settings struct {
	Options           string        `json:"options"` // the names of the options that affect keys
	Retention         time.Duration `json:"retention"`
	HasFormerIdentity bool          `json:"-"`
	HasDefaultTable   bool          `json:"-"` // the inbox lacks WithTable

	// A stored record may lack DeadLetterRetention. It then does not say either whether its consumer archives.
	DeadLetterRetention *time.Duration `json:"dead_letter_retention,omitempty"`
	Archives            bool           `json:"archives,omitempty"`
}

// Registry registers the consumers of one inbox. Each consumer goes through these steps once per process:
//
//  1. Note sees the consumer's first message, and starts a timer.
//  2. register compares the consumer's settings with the stored records (see [record]), and replaces its own record.
//  3. If the comparison has found a [conflict], such as a changed topic, registerAndReport logs a warning.
//
// Registry is safe for concurrent use.
type Registry struct {
	// Runs reports whether this process runs the consumer with a printable name. The default is HasSeen.
	Runs func(name string) bool

	db       *store.DB
	settings Settings
	seen     sync.Map // the printable names of the consumers that Note has seen
	pending  atomic.Int32
	writing  sync.Mutex // serializes registrations, so that they use only one connection

	paths    pathEngine    // nil if consumers need no claims
	verdicts sync.Map      // verdict by printable name
	claiming chan struct{} // has an element during a claim; unlike a mutex, it lets a waiting message be cancelled
}

// sighting is the first message of a consumer in this process.
type sighting struct {
	consumer, topic string
	topicIsSource   bool
	sample          sample
}

// New returns a registry without connecting.
func New(db *store.DB, s Settings) *Registry {
	r := &Registry{db: db, settings: s, claiming: make(chan struct{}, 1)}
	r.Runs = r.HasSeen

	if s.HasDefaultTable {
		r.paths, _ = db.Engine.(pathEngine)
	}

	return r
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
		timing.Sleep(ctx, lockedPause)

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

		claimed, _ := r.verdictOf(s.consumer)
		current := record{
			Settings: r.settings, Topic: s.topic, TopicIsSource: s.topicIsSource,
			Program: heartbeat.Program(), Schema: schema,
			Recorded: now, Conflict: stored[s.consumer].Conflict, Sample: &s.sample,
			Owner: cmp.Or(stored[s.consumer].Owner, claimed.owner),
		}

		found = r.findConflict(s.consumer, current, stored)
		if found.exists() {
			found.Noticed = now
			current.Conflict = found
		}

		return r.save(ctx, tx, map[string]record{s.consumer: current})
	})

	return found, err
}
