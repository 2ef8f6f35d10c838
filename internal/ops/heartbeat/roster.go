package heartbeat

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

// The roster lists the consumers that some process should run. Unlike a heartbeat, an entry does not expire, so a
// consumer whose processes have ended stays down until an operator marks it. Earlier versions of the library neither
// write nor read entries.

// entry is a consumer on the roster, as its latest process ran it.
type entry struct {
	Consumer string `json:"consumer"`
	Program  string `json:"program"`
	// Middleware reports that the consumer has no subscriber of the inbox, so a process learns of it only from a
	// message.
	Middleware bool   `json:"middleware,omitempty"`
	OnDemand   bool   `json:"on_demand,omitempty"` // see [Tracker]
	Topic      string `json:"topic,omitempty"`     // set if the subscription was announced (package readiness)

	Started store.Time `json:"started"` // the start of the latest process that ran the consumer
	// Steady is a recent time at which a steady process (see [Beat.isSteady]) was ready for the consumer, or else the
	// start of the process that added the entry.
	Steady store.Time `json:"steady"`

	unnamed bool // see [Availability]
}

// entryOf returns the entry of a consumer that the heartbeat reports.
func (b Beat) entryOf(consumer string) entry {
	c := b.Consumers[consumer]

	return entry{
		Consumer: consumer, Program: b.Program, Middleware: !c.Subscribed && !c.Unsubscribed,
		OnDemand: b.OnDemand, Topic: c.Topic,
		Started: b.Started, Steady: b.Started,
	}
}

// rosterInterval is how often a steady process renews its entries. An entry may lag behind, because readers use the
// process's heartbeat for as long as that exists.
const rosterInterval = time.Minute

// dueForRoster returns the consumers whose entries this process has not written yet, whose topics have changed, or
// whose entries it should renew.
func (w *Writer) dueForRoster(b Beat) (consumers []string) {
	for name, c := range b.Consumers {
		written, hasEntry := w.rostered[name]
		needsEntry := !hasEntry || c.Topic != w.last.Consumers[name].Topic
		isStale := b.Stopped || between(written, b.At) >= rosterInterval
		needsRenewal := isStale && b.isSteady(c) && b.readyUntil(c.Readiness) >= written

		if name != otherConsumers && (needsEntry || needsRenewal) {
			consumers = append(consumers, name)
		}
	}

	return consumers
}

// maxEntries bounds the roster, since WithConsumer may invent names. Consumers beyond the limit are judged only while a
// process reports them.
const maxEntries = 1000

// addToRoster locks the consumers' documents, and returns the rows that add or renew their entries.
func addToRoster(ctx context.Context, db *store.DB, tx *store.Tx, b Beat, consumers []string) ([]store.Note, error) {
	found, err := readLocked[entry](ctx, db, tx, entryPrefix)
	if err != nil {
		return nil, err
	}

	roster := make(map[string]entry)
	for _, e := range found {
		roster[e.value.Consumer] = e.value
	}

	var rows []store.Note

	for _, name := range consumers {
		e := b.entryOf(name)

		if before, known := roster[name]; known {
			e.Started = max(e.Started, before.Started)
			e.Steady = before.Steady

			// Only a message shows the topic, so a process that has had no message keeps the known topic.
			if b.Consumers[name].Counts == (Counts{}) && e.Topic == "" {
				e.Topic = before.Topic
			}
		} else if len(roster) >= maxEntries {
			continue
		}

		if c := b.Consumers[name]; b.isSteady(c) {
			e.Steady = max(e.Steady, b.readyUntil(c.Readiness))
		}

		roster[name] = e
		rows = append(rows, encode(rowName(entryPrefix, name), e)...)
	}

	return rows, nil
}

// Mark is an operator's statement that a consumer may be without a process. inbox.ConsumerMark documents the kinds.
type Mark struct {
	Consumer string     `json:"consumer"`
	Kind     string     `json:"kind"`
	At       store.Time `json:"at"`
	By       string     `json:"by,omitempty"`
	Reason   string     `json:"reason,omitempty"`
}

// Retired is the kind of mark that ends when a process that started later runs the consumer.
const Retired = "retired"

// keepRetired is how long a retired consumer stays on the roster after its last process.
const keepRetired = 7 * 24 * time.Hour

// WriteMark replaces a consumer's mark, and sets its time from the database's clock.
func WriteMark(ctx context.Context, db *store.DB, m Mark) error {
	return db.Write(ctx, func(tx *store.Tx) (err error) {
		err = lockDocuments(ctx, db, tx)
		if err != nil {
			return err
		}

		m.At, err = db.Upkeep.Clock(ctx, tx)
		if err != nil {
			return err
		}

		return writeRows(ctx, db, tx, encode(rowName(markPrefix, m.Consumer), m))
	})
}

// markOf returns the mark that applies to a consumer, or the zero value.
func (s Snapshot) markOf(e entry) Mark {
	m := s.marks[e.Consumer].value
	if m.Kind == "" || (m.Kind == Retired && e.Started > m.At) {
		return Mark{}
	}

	return m
}

// retiredRows returns the names of the rows of consumers that were retired long ago.
func (s Snapshot) retiredRows() (names []string) {
	for name, mark := range s.marks {
		e := s.entries[name]
		e.value.Consumer = name // markOf needs the name even if the consumer has no entry

		if s.markOf(e.value).Kind == Retired && between(max(mark.value.At, e.value.Steady), s.now) > keepRetired {
			names = append(names, mark.rows...)
			names = append(names, e.rows...)
		}
	}

	return names
}
