package heartbeat

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

// The roster lists the consumers that some process should run. Unlike a heartbeat, an entry does not expire, so a
// consumer whose processes have ended stays down until an operator marks it.

// entry is a consumer on the roster, as its latest process ran it.
type entry struct {
	Consumer string `json:"consumer"`
	Program  string `json:"program"`
	// Middleware reports that the consumer has no subscriber of the inbox, so a process learns of it only from a
	// message.
	Middleware bool   `json:"middleware,omitempty"`
	OnDemand   bool   `json:"on_demand,omitempty"` // any message may bring a new consumer, see [Tracker]
	Topic      string `json:"topic,omitempty"`     // set if the subscription was announced (package readiness)

	Started store.Time `json:"started"` // the start of the latest process that ran the consumer
	// Steady is a recent time at which a steady process was ready for the consumer, or else the start of the process
	// that added the entry. A process is steady once it has shown that the consumer does not crash it, see
	// [Beat.isSteady].
	Steady store.Time `json:"steady"`

	unnamed bool // the entry is not stored, but stands for a program whose consumers are unknown; see addUnnamed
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
// whose entries it should renew. A renewal advances the entry's Steady, so it is due only if this process is steady and
// has been ready for the consumer since it last wrote the entry.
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
		before, known := roster[name]
		if !known && len(roster) >= maxEntries {
			continue
		}

		e := b.entryOf(name)
		state := b.Consumers[name]

		if known {
			e.Started = max(e.Started, before.Started)
			e.Steady = before.Steady

			// Only a message shows the topic, so a process that has had no message keeps the known topic.
			if state.Counts == (Counts{}) && e.Topic == "" {
				e.Topic = before.Topic
			}
		}

		if b.isSteady(state) {
			e.Steady = max(e.Steady, b.readyUntil(state.Readiness))
		}

		roster[name] = e
		rows = append(rows, encode(rowName(entryPrefix, name), e)...)
	}

	return rows, nil
}
