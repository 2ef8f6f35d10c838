package operator

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/identity/producer"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// Find returns the events with the given keys, in the same order, and skips keys that are not on record. If brief, it
// leaves out the messages.
func (o *Operator) Find(ctx context.Context, keys []identity.Key, brief bool) (entries []Entry, err error) {
	return o.find(ctx, keys, func(tx *store.Tx) ([]Entry, error) { return o.entriesOf(ctx, tx, keys, !brief) })
}

// findEach calls yield for the events that Find would return with their messages, until yield returns false. It reads
// maxLoadedBytes at a time.
func (o *Operator) findEach(ctx context.Context, keys []identity.Key, yield func(Entry) bool) error {
	const brief = false

	keys = withoutRepeats(keys)

	sizes, err := store.Gather(ctx, o.db, func(tx *store.Tx) ([]MessageSize, error) {
		return o.MessageSizes(ctx, tx, keys)
	})
	if err != nil {
		return err
	}

	for _, chunk := range chunkBySize(keys, sizes) {
		entries, err := o.Find(ctx, chunk, brief)
		if err != nil {
			return err
		}

		for _, e := range entries {
			if !yield(e) {
				return nil
			}
		}
	}

	return nil
}

// withoutRepeats keeps the last occurrence of each key, which is where sortLike puts its entry.
func withoutRepeats(keys []identity.Key) (distinct []identity.Key) {
	seen := make(store.Keys)

	for _, key := range slices.Backward(keys) {
		if !seen[key] {
			seen[key] = true
			distinct = append(distinct, key)
		}
	}

	slices.Reverse(distinct)

	return distinct
}

// FindID returns the events with an id, of any consumer and source, the oldest first. If brief, it leaves out their
// messages. A UUID also matches in lower or upper case. If a consumer and source have an exact match, their other
// spellings are left out.
func (o *Operator) FindID(ctx context.Context, id string, brief bool) (entries []Entry, err error) {
	lowest, highest := identity.KeyRange(id)

	entries, err = store.Gather(ctx, o.db, func(tx *store.Tx) ([]Entry, error) {
		keys, err := o.Search(ctx, tx, storedForms(id), lowest, highest)
		if err != nil {
			return nil, err
		}

		return o.entriesOf(ctx, tx, keys, !brief)
	})

	entries = preferExactID(entries, id)
	slices.SortStableFunc(entries, func(a, b Entry) int { return a.ReceivedAt.Compare(b.ReceivedAt) })

	return entries, err
}

// FindIDs returns the keys of the events with each id, of any consumer and source.
func (o *Operator) FindIDs(ctx context.Context, ids []string) (map[string][]identity.Key, error) {
	const brief = true

	keys, err := o.KeysOfIDs(ctx, ids)
	if err != nil {
		return nil, err
	}

	entries, err := o.Find(ctx, keys, brief)
	if err != nil {
		return nil, err
	}

	idsByForm := make(map[string][]string)

	for _, id := range ids {
		for _, form := range storedForms(id) {
			idsByForm[form] = append(idsByForm[form], id)
		}
	}

	found := make(map[string][]identity.Key)

	for _, e := range entries {
		for _, id := range idsByForm[e.Event.ID] {
			if HasID(e.Event, e.Key, id) {
				found[id] = append(found[id], e.Key)
			}
		}
	}

	return found, nil
}

// HasID reports whether an event that was read without its message has this id. Such an event has only the printable form
// of its id. That form differs from a long or unprintable id, and several long ids can share it, so the key then decides.
func HasID(ev identity.Event, key identity.Key, id string) bool {
	spellings := producer.Spellings(id)
	isSpelled := slices.Contains(spellings[:], ev.ID)
	ev.ID = id

	return isSpelled || identity.KeyOf(ev) == key
}

// KeysOfIDs returns the keys of the events that may have any of these ids. The index finds an id with a time, and the
// other ids share one scan of the table.
func (o *Operator) KeysOfIDs(ctx context.Context, ids []string) ([]identity.Key, error) {
	type keyRange struct{ lowest, highest identity.Key }

	idsByRange := make(map[keyRange][]string)

	for _, id := range ids {
		lowest, highest := identity.KeyRange(id)
		r := keyRange{lowest, highest}
		idsByRange[r] = append(idsByRange[r], id)
	}

	return store.Gather(ctx, o.db, func(tx *store.Tx) (keys []identity.Key, err error) {
		for r, ids := range idsByRange {
			found, err := o.Search(ctx, tx, storedForms(ids...), r.lowest, r.highest)
			if err != nil {
				return nil, err
			}

			keys = append(keys, found...)
		}

		return keys, nil
	})
}

// storedForms returns the distinct texts that the table may hold for these ids.
func storedForms(ids ...string) (forms []string) {
	for _, id := range ids {
		spellings := producer.Spellings(identity.Printable(id))
		forms = append(forms, spellings[:]...)
	}

	slices.Sort(forms)

	return slices.Compact(forms)
}

// preferExactID removes the other spellings of id, for each consumer and source that has an event with exactly this id.
func preferExactID(entries []Entry, id string) []Entry {
	type scope struct{ consumer, source string }

	hasExactID := make(map[scope]bool)

	for _, e := range entries {
		if e.Event.ID == id {
			hasExactID[scope{e.Event.Consumer, e.Event.Source}] = true
		}
	}

	return slices.DeleteFunc(entries, func(e Entry) bool {
		return e.Event.ID != id && hasExactID[scope{e.Event.Consumer, e.Event.Source}]
	})
}

// Details returns the encoded outputs of an event, and the results of its steps.
func (o *Operator) Details(ctx context.Context, key identity.Key) (outputs []byte, steps []store.Step, err error) {
	steps, err = store.Gather(ctx, o.db, func(tx *store.Tx) ([]store.Step, error) {
		r, err := o.db.Ledger.Record(ctx, tx, key, store.WithOutputs)
		if err != nil {
			return nil, err
		}

		if r.Known {
			outputs = r.Outputs
		}

		return o.db.Ledger.Steps(ctx, tx, key)
	})

	return outputs, steps, err
}

// find reads the entries of keys on all shards, and describes the ordering keys that they block.
func (o *Operator) find(
	ctx context.Context, keys []identity.Key, read func(tx *store.Tx) ([]Entry, error),
) ([]Entry, error) {
	entries, err := store.Gather(ctx, o.db, func(tx *store.Tx) ([]Entry, error) {
		entries, err := read(tx)
		if err != nil {
			return nil, err
		}

		return entries, o.addBlockages(ctx, tx, entries)
	})
	sortLike(keys, entries)

	return entries, err
}

// addBlockages completes the entries of blocking dead letters with their ordering key, and with the number of messages
// that wait behind them.
func (o *Operator) addBlockages(ctx context.Context, tx *store.Tx, entries []Entry) error {
	keys, byKey := selectEntries(entries, func(e Entry) bool { return e.Blocking })

	for chunk := range slices.Chunk(keys, scanPage) {
		blockages, err := o.CountBehind(ctx, tx, chunk, MaxBehind)
		if err != nil {
			return err
		}

		// Show the ordering key as a number, unless its name is found below.
		for _, b := range blockages {
			byKey[b.Key].OrderingKey = fmt.Sprintf("#%016x", int64(b.OrderingKey))
			byKey[b.Key].Behind = b.Behind
		}

		names, err := o.StepsWithPrefix(ctx, tx, chunk, queue.OrderingKeyStep)
		if err != nil {
			return err
		}

		for _, s := range names {
			byKey[s.Key].OrderingKey = string(s.Result)
		}
	}

	return nil
}

// MaxBehind limits the count of the messages behind a dead letter.
const MaxBehind = 1000

// Blockage is a dead letter's ordering key, and the number of messages that wait for it.
type Blockage struct {
	Key         identity.Key
	OrderingKey store.OrderingKey
	Behind      int64
}

// ScanBlockage reads the columns key, ordering key and count.
func ScanBlockage(rows *sql.Rows, b *Blockage) error {
	return rows.Scan(&b.Key, &b.OrderingKey, &b.Behind)
}
