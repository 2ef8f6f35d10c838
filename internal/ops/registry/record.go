package registry

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

// record describes how the latest process ran a consumer. It is unrelated to the record of an event. It is stored as
// JSON that other versions read, so fields may only be added.
type record struct {
	Settings

	Topic         string     `json:"topic"`
	TopicIsSource bool       `json:"topic_is_source"`
	Program       string     `json:"program"`
	Schema        string     `json:"schema"` // the schema of the service's own tables
	Recorded      store.Time `json:"recorded"`
	Conflict      conflict   `json:"conflict,omitzero"` // the latest conflict
	Sample        *sample    `json:"sample,omitempty"`  // a stored record may lack it
	Owner         *owner     `json:"owner,omitempty"`   // nil unless a service owns the consumer
	Retired       bool       `json:"retired,omitempty"` // see Registry.SetRetired
}

// sample describes the first event of a process, for the check of imports.
type sample struct {
	Source   string   `json:"source"`
	Notation notation `json:"notation"` // how the event's id is written
}

// Each consumer's [record] is stored in a note, which is a named row of the upkeep table. The note's name is notePrefix
// followed by the consumer's printable name.
const notePrefix = "consumer "

func noteNames(consumers []string) (names []string) {
	for _, consumer := range consumers {
		names = append(names, notePrefix+consumer)
	}

	return names
}

// isRegistered reports false for a record that Own has created, until its consumer has had a message.
func (r record) isRegistered() bool { return r.Owner == nil || r.Recorded != 0 }

// read loads the consumers' records and the database's time in a new transaction. If the role may not read them, it
// returns no records and no error.
func (r *Registry) read(ctx context.Context) (stored map[string]record, now store.Time, err error) {
	err = r.db.Read(ctx, func(tx *store.Tx) (err error) {
		stored, now, err = r.load(ctx, tx)

		return err
	})
	if r.isForbidden(err) { // the check of privileges reports this error
		return nil, 0, nil
	}

	return stored, now, err
}

func (r *Registry) isForbidden(err error) bool {
	return r.db.Engine.ClassifyError(err) == store.Forbidden
}

// load returns the consumers' records by printable name, and the database's time.
func (r *Registry) load(ctx context.Context, tx *store.Tx) (stored map[string]record, now store.Time, err error) {
	notes, err := r.db.Upkeep.Notes(ctx, tx, notePrefix)
	if err != nil {
		return nil, 0, err
	}

	now, err = r.db.Upkeep.Clock(ctx, tx)

	return decodeRecords(notes), now, err
}

func decodeRecords(notes []store.Note) map[string]record {
	stored := make(map[string]record, len(notes))

	for _, note := range notes {
		var rec record
		if json.Unmarshal([]byte(note.Text), &rec) == nil { // skips the empty row that LockNote has created
			stored[strings.TrimPrefix(note.Name, notePrefix)] = rec
		}
	}

	return stored
}

// save writes records, whose notes the transaction has locked.
func (r *Registry) save(ctx context.Context, tx *store.Tx, records map[string]record) error {
	var notes []store.Note

	for name, rec := range records {
		encoded, err := json.Marshal(rec)
		if err != nil {
			return err
		}

		notes = append(notes, store.Note{Name: notePrefix + name, Text: string(encoded)})
	}

	return r.db.Upkeep.WriteNotes(ctx, tx, notes)
}

// lockAndLoad locks the notes of the consumers with these printable names, and then calls load.
func (r *Registry) lockAndLoad(ctx context.Context, tx *store.Tx, names []string) (map[string]record, store.Time, error) {
	for _, name := range slices.Sorted(slices.Values(names)) { // the order prevents deadlocks
		if err := r.db.Upkeep.LockNote(ctx, tx, notePrefix+name); err != nil {
			return nil, 0, err
		}
	}

	return r.load(ctx, tx)
}

// update changes the records of the consumers with these printable names, unless they have no record.
func (r *Registry) update(
	ctx context.Context, names []string, change func(name string, rec *record, now store.Time),
) error {
	return r.db.Write(ctx, func(tx *store.Tx) error {
		stored, now, err := r.lockAndLoad(ctx, tx, names)
		if err != nil {
			return err
		}

		changed := make(map[string]record)

		for _, name := range names {
			if rec, exists := stored[name]; exists {
				change(name, &rec, now)
				changed[name] = rec
			}
		}

		if len(changed) == 0 {
			return nil
		}

		return r.save(ctx, tx, changed)
	})
}

// Names returns the printable names of the consumers that are registered or have an owner, in order.
func (r *Registry) Names(ctx context.Context) ([]string, error) {
	stored, _, err := r.read(ctx)

	return slices.Sorted(maps.Keys(stored)), err
}

// LongestRetention returns the longest retention that a consumer has recorded, or 0. Retired consumers do not count.
func (r *Registry) LongestRetention(ctx context.Context) (longest time.Duration, err error) {
	stored, _, err := r.read(ctx)
	for _, rec := range stored {
		if !rec.Retired {
			longest = max(longest, rec.Retention)
		}
	}

	return longest, err
}

// KeeperForEver returns the first consumer that has recorded no retention and is not retired, or "".
func (r *Registry) KeeperForEver(ctx context.Context) (string, error) {
	stored, _, err := r.read(ctx)

	for _, name := range slices.Sorted(maps.Keys(stored)) {
		if rec := stored[name]; !rec.Retired && rec.Retention == forever {
			return name, nil
		}
	}

	return "", err
}
