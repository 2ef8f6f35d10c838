package operator

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"slices"

	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/identity/producer"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file finds the letters of an event's collisions without its links, which older versions purged with the event. A
// letter has the event of its duplicate, except that "#" and a hash of the payload follow the id. That stays true after
// a requeue, and for the letters of inbox.WithCollisionDeadLetters.

// LetterID returns the id of a collision's letter. It depends on the payload, so that redeliveries of the message are
// duplicates. The id decides the key: do not change its form.
func LetterID(eventID string, payload []byte) string {
	hash := sha256.Sum256(payload)

	return eventID + "#" + hex.EncodeToString(hash[:8])
}

// letterID matches the results of [LetterID].
var letterID = regexp.MustCompile(`(?s)^(.*)#[0-9a-f]{16}$`)

// CutLetterID returns the id of the event with which a letter has collided. It reports whether id has the form of a
// letter's id, which a producer's id may also have; see [Operator.IsLetter].
func CutLetterID(id string) (eventID string, ok bool) {
	parts := letterID.FindStringSubmatch(id)
	if parts == nil {
		return "", false
	}

	return parts[1], true
}

// FindLetters returns the keys of the stored letters of each name, which is an event's id or key. The event need not be
// on record. No index finds these letters, so the database tests the id of every stored message.
func (o *Operator) FindLetters(ctx context.Context, names []string) (map[string][]identity.Key, error) {
	wanted := indexNames(names)
	letters := make(map[string][]identity.Key)

	candidates, err := store.Gather(ctx, o.db, func(tx *store.Tx) ([]identity.Key, error) {
		return o.LetterCandidates(ctx, tx)
	})
	if err != nil {
		return nil, err
	}

	for chunk := range slices.Chunk(candidates, scanPage) {
		entries, err := o.Summarize(ctx, chunk)
		if err != nil {
			return nil, err
		}

		for _, e := range entries {
			ev, ok := e.collidedEvent()
			matching := slices.Concat(wanted.byID[ev.ID], wanted.byKey[identity.KeyOf(ev)])

			if !ok || len(matching) == 0 {
				continue
			}

			isLetter, err := o.isLetter(ctx, e)
			if err != nil {
				return nil, err
			}

			if !isLetter {
				continue
			}

			for _, name := range matching {
				letters[name] = append(letters[name], e.Key)
			}
		}
	}

	return letters, nil
}

// nameIndex has the names that may refer to an id, and to a key.
type nameIndex struct {
	byID  map[string][]string
	byKey map[identity.Key][]string
}

func indexNames(names []string) nameIndex {
	index := nameIndex{byID: make(map[string][]string), byKey: make(map[identity.Key][]string)}

	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		spellings := producer.Spellings(name)
		for _, id := range slices.Compact(slices.Sorted(slices.Values(spellings[:]))) {
			index.byID[id] = append(index.byID[id], name)
		}

		if key, err := uuid.Parse(name); err == nil {
			index.byKey[identity.Key(key)] = append(index.byKey[identity.Key(key)], name)
		}
	}

	return index
}

// collidedEvent returns the event with which the entry has collided, if the entry is a letter.
func (e Entry) collidedEvent() (ev identity.Event, hasForm bool) {
	ev = e.Event
	ev.ID, hasForm = CutLetterID(ev.ID)

	return ev, hasForm
}

// IsLetter reports whether a key is that of a collision's letter, in any state.
func (o *Operator) IsLetter(ctx context.Context, key identity.Key) (bool, error) {
	entries, err := o.Summarize(ctx, []identity.Key{key})
	if err != nil || len(entries) == 0 {
		return false, err
	}

	return o.isLetter(ctx, entries[0])
}

// isLetter tells a letter from an event whose producer has chosen an id of the same form. The hash in the id decides,
// or the event's link if the payload is gone.
func (o *Operator) isLetter(ctx context.Context, e Entry) (bool, error) {
	ev, hasForm := e.collidedEvent()
	if !hasForm || e.IsCollision() || e.IsRefusal { // an undecided letter's payload need not be read
		return hasForm, nil
	}

	payload, isKept, err := o.receivedPayload(ctx, e.Key)
	if err != nil {
		return false, err
	}

	if !isKept {
		linked, err := o.LinkedLetters(ctx, []identity.Key{identity.KeyOf(ev)})

		return slices.Contains(linked, e.Key), err
	}

	return e.Event.ID == LetterID(ev.ID, payload), nil
}

// receivedPayload returns an event's payload as it was before any edit, if the database still has it.
func (o *Operator) receivedPayload(ctx context.Context, key identity.Key) (payload []byte, isKept bool, err error) {
	const brief = false

	// The message is read first: if an edit has already replaced its payload, the original is then among the steps.
	entries, err := o.Find(ctx, []identity.Key{key}, brief)
	if err != nil {
		return nil, false, err
	}

	originals, err := store.Gather(ctx, o.db, func(tx *store.Tx) ([]EventStep, error) {
		return o.StepsWithPrefix(ctx, tx, []identity.Key{key}, OriginalStep)
	})
	if err != nil {
		return nil, false, err
	}

	for _, s := range originals {
		if messages, _ := wire.DecodeMessages(s.Result); len(messages) == 1 {
			return messages[0].Payload, true, nil
		}
	}

	if len(entries) == 0 || entries[0].Message == nil {
		return nil, false, nil
	}

	return entries[0].Message.Payload, true, nil
}
