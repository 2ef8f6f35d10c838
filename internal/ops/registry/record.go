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
}

// sample describes the first event of a process, for the check of imports.
type sample struct {
	Source   string   `json:"source"`
	Notation notation `json:"notation"` // how the event's id is written
}

// Each consumer's [record] is stored in a note, which is a named row of the upkeep table. The note's name is notePrefix
// followed by the consumer's printable name.
const notePrefix = "consumer "

// read loads the consumers' records and the database's time in a new transaction. If the role may not read them, it
// returns no records and no error.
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

// load returns the consumers' records by printable name, and the database's time.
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

// Names returns the printable names of the consumers that any process has registered, in order.
func (r *Registry) Names(ctx context.Context) ([]string, error) {
	stored, _, err := r.read(ctx)

	return slices.Sorted(maps.Keys(stored)), err
}

// LongestRetention returns the longest retention that a consumer has recorded, or 0.
func (r *Registry) LongestRetention(ctx context.Context) (longest time.Duration, err error) {
	stored, _, err := r.read(ctx)
	for _, rec := range stored {
		longest = max(longest, rec.Retention)
	}

	return longest, err
}
