package registry

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/heartbeat"
	"github.com/watermill-inbox/inbox/internal/store"
)

const (
	maxPending   = 4096 // the most consumers that may wait for their registration
	writeTimeout = 30 * time.Second
	lockedPause  = 100 * time.Millisecond
)

// sighting is the first message of a consumer in this process.
type sighting struct {
	consumer, topic string
	topicIsSource   bool
	sample          sample
	at              time.Time

	// values has the values of the message's context. Without them, a driver wrapper such as inboxtest's would conclude
	// that a handler has dropped its context.
	values context.Context
}

// Note notes the consumer of an event, without blocking. ctx is the message's context.
func (r *Registry) Note(ctx context.Context, ev identity.Event) {
	name := identity.Printable(ev.Consumer)
	if r.HasSeen(name) {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	if len(r.pending) >= maxPending { // a later message tries again
		return
	}

	if _, seen := r.seen.LoadOrStore(name, true); seen {
		return
	}

	s := sighting{
		consumer: name, sample: sample{Source: identity.Printable(ev.Source), Notation: notationOf(ev.ID)},
		at: time.Now(), values: context.WithoutCancel(ctx),
	}

	// Record the topic only if the handler names the consumer, because a name from WithConsumer may span topics.
	if message.HandlerNameFromCtx(ctx) == ev.Consumer {
		topic := message.SubscribeTopicFromCtx(ctx)
		s.topic = identity.Printable(topic)
		s.topicIsSource = topic == ev.Source
	}

	r.pending = append(r.pending, s)

	// A registration reads all records, so it takes along the consumers that would follow soon.
	time.AfterFunc(r.db.Timing.Settle, func() {
		r.registerPending(context.Background(), s.at, r.db.Timing.Settle/2)
	})
}

// HasSeen reports whether Note has got an event of the consumer with this printable name.
func (r *Registry) HasSeen(name string) bool {
	_, seen := r.seen.Load(name)

	return seen
}

// registerPending does nothing unless a consumer has been waiting since a time. Otherwise it also registers the consumers
// that were seen up to slack later, and logs their conflicts. After a failure, their messages try again when retryDelay
// has passed.
func (r *Registry) registerPending(limit context.Context, since time.Time, slack time.Duration) {
	if r.writing.Acquire(limit, 1) != nil {
		return
	}
	defer r.writing.Release(1)

	due := r.takePending(since, slack)
	if len(due) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(due[0].values, writeTimeout)
	defer cancel()
	defer context.AfterFunc(limit, cancel)()

	conflicts, err := r.register(ctx, due)
	// Another replica's registration may hold the lock.
	for err != nil && ctx.Err() == nil && r.db.Engine.ClassifyError(err) == store.Locked {
		timing.Sleep(ctx, lockedPause)

		conflicts, err = r.register(ctx, due)
	}

	for _, s := range due {
		fields := watermill.LogFields{"consumer": s.consumer}

		switch c := conflicts[s.consumer]; {
		case err != nil: // Check and the upkeep use the same table, and report the cause
			r.db.Settings.Logger.Debug("Inbox could not record a consumer's settings",
				fields.Add(watermill.LogFields{"err": err}))
			time.AfterFunc(retryDelay, func() { r.seen.Delete(s.consumer) })
		case c.exists():
			c.log(r.db.Settings.Advice, fields)
		}
	}
}

func (r *Registry) takePending(since time.Time, slack time.Duration) (due []sighting) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if len(r.pending) == 0 || r.pending[0].at.After(since) {
		return nil
	}

	n := slices.IndexFunc(r.pending, func(s sighting) bool { return s.at.Sub(since) > slack })
	if n < 0 {
		n = len(r.pending)
	}

	due, r.pending = r.pending[:n], slices.Clone(r.pending[n:])

	return due
}

// register replaces the records of consumers, and returns their conflicts with the earlier records.
func (r *Registry) register(ctx context.Context, due []sighting) (conflicts map[string]conflict, err error) {
	byName := make(map[string]sighting, len(due))
	for _, s := range due {
		byName[s.consumer] = s
	}

	err = r.db.Write(ctx, func(tx *store.Tx) error {
		stored, now, err := r.lockAndLoad(ctx, tx, slices.Collect(maps.Keys(byName)))
		if err != nil {
			return err
		}

		schema, err := r.db.Upkeep.CurrentSchema(ctx, tx)
		if err != nil {
			return err
		}

		absent := r.absentByTopic(stored, now)
		changed := make(map[string]record, len(due))
		conflicts = make(map[string]conflict)

		for name, s := range byName {
			owned, _ := r.verdictOf(name)
			current := record{
				Settings: r.settings, Topic: s.topic, TopicIsSource: s.topicIsSource,
				Program: heartbeat.Program(), Schema: schema,
				Recorded: now, Conflict: stored[name].Conflict, Sample: &s.sample,
				Owner: cmp.Or(stored[name].Owner, owned.owner),
			}

			if found := findConflict(name, current, stored, absent[s.topic]); found.exists() {
				found.Noticed = now
				current.Conflict = found
				conflicts[name] = found
			}

			changed[name] = current
		}

		return r.save(ctx, tx, changed)
	})

	return conflicts, err
}
