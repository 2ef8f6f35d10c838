package operator

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Entry is an event on record. inbox.Entry documents its fields.
type Entry struct {
	wire.Stored
	Key         identity.Key
	State       string
	ReceivedAt  time.Time
	ProcessedAt time.Time
	DueAt       time.Time // set only if the message is not leased
	DeadAt      time.Time
	Attempts    int
	Rejected    bool // the dead letter still had attempts left
	LastError   string
	Blocking    bool // a dead letter that blocks its ordering key
	IsRefusal   bool // the dead letter is the letter of a refused event
	IsStored    bool // the database has its message, even if the entry lacks it

	Resolution, Erasure *wire.Resolution // the actions that have given up and erased the event, or nil

	// These two fields are set only for a blocking dead letter, by addBlockages.
	OrderingKey string
	Behind      int64

	UnpublishedSince time.Time
	outputsStamp     int64 // identifies the commit that wrote the unpublished outputs, see store.OutputsID

	position store.Position // where a listing or a search has found the event
}

// The values of inbox.State.
const (
	stateReceived    = "received"
	stateLeased      = "leased"
	stateWaiting     = "waiting"
	stateDead        = "dead"
	stateGivenUp     = "given-up"
	stateProcessed   = "processed"
	stateUnprocessed = "unprocessed"
)

// The values of the parameter messages, which says whether entries are read with their stored messages.
const (
	withMessages    = true
	withoutMessages = false
)

// entriesOf returns the complete entries of the keys that are on record, in the order of keys. If messages is set, the
// entries include their stored messages.
func (o *Operator) entriesOf(ctx context.Context, tx *store.Tx, keys []identity.Key, messages bool) ([]Entry, error) {
	entries, err := o.plainEntriesOf(ctx, tx, keys, messages)
	if err != nil {
		return nil, err
	}

	if err := o.AddResolutions(ctx, tx, entries); err != nil {
		return nil, err
	}

	return entries, o.addUnpublished(ctx, tx, entries)
}

// plainEntriesOf returns entries in the order of keys, without their resolutions and unpublished outputs.
func (o *Operator) plainEntriesOf(
	ctx context.Context, tx *store.Tx, keys []identity.Key, messages bool,
) ([]Entry, error) {
	if len(keys) == 0 {
		return nil, nil
	}

	distinct := slices.Compact(slices.SortedFunc(slices.Values(keys), identity.Key.Compare))

	entries, err := o.Entries(ctx, tx, distinct, messages)
	sortLike(keys, entries)

	return entries, err
}

// ScanEntry reads an entry from the columns key, consumer, source, event id, event type, whether it is leased, whether
// it was attempted, received, processed, due, dead, attempts, whether it was rejected, last error, whether it is
// blocking, whether it is stored, and message.
func ScanEntry(rows *sql.Rows, e *Entry) error {
	var (
		leased, attempted   bool
		received, due, dead store.Time
		processed           sql.Null[store.Time] // the time 0 also counts as processed
		data                []byte
	)

	err := rows.Scan(&e.Key, &e.Event.Consumer, &e.Event.Source, &e.Event.ID, &e.Event.Type, &leased, &attempted,
		&received, &processed, &due, &dead, &e.Attempts, &e.Rejected, &e.LastError, &e.Blocking, &e.IsStored, &data)
	e.LastError, e.IsRefusal = strings.CutPrefix(e.LastError, RefusalMark)
	e.ReceivedAt = received.Time()
	e.ProcessedAt = processed.V.Time()
	e.DueAt = due.Time()
	e.DeadAt = dead.Time()
	e.State = e.deriveState(leased, attempted, processed.Valid)

	if err != nil || data == nil {
		return err
	}

	stored, err := wire.DecodeStored(data)
	if err == nil {
		e.Stored = stored
	} else {
		e.noteUnreadable(err)
	}

	return nil
}

// deriveState returns the entry's state. The database decides leased and attempted, because they depend on its clock.
func (e *Entry) deriveState(leased, attempted, processed bool) string {
	switch {
	case !e.DeadAt.IsZero():
		return stateDead
	case leased:
		return stateLeased
	case attempted, processed && e.IsStored: // a processed event stays stored until its outputs are published
		return stateWaiting
	case processed:
		return stateProcessed
	default:
		return stateReceived
	}
}

// noteUnreadable adds a message's decoding error to LastError. Returning the error would hide the other entries.
func (e *Entry) noteUnreadable(err error) {
	e.LastError = errors.Join(errors.New(e.LastError), err).Error()
}

// KeysOf returns the keys of positions, in the same order.
func KeysOf(positions []store.Position) []identity.Key {
	keys := make([]identity.Key, len(positions))
	for i, p := range positions {
		keys[i] = p.Key
	}

	return keys
}

// KeysOfEntries returns the keys of entries, in the same order.
func KeysOfEntries(entries []Entry) []identity.Key {
	keys := make([]identity.Key, len(entries))
	for i, e := range entries {
		keys[i] = e.Key
	}

	return keys
}

// selectEntries returns the keys of the entries that meet a condition, and these entries by key.
func selectEntries(entries []Entry, condition func(e Entry) bool) (keys []identity.Key, byKey map[identity.Key]*Entry) {
	byKey = make(map[identity.Key]*Entry)

	for i, e := range entries {
		if condition(e) {
			keys = append(keys, e.Key)
			byKey[e.Key] = &entries[i]
		}
	}

	return keys, byKey
}

// sortLike sorts entries by the place of their key in keys.
func sortLike(keys []identity.Key, entries []Entry) {
	place := make(map[identity.Key]int, len(keys))
	for i, key := range keys {
		place[key] = i
	}

	slices.SortFunc(entries, func(a, b Entry) int { return cmp.Compare(place[a.Key], place[b.Key]) })
}
