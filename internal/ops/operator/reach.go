package operator

import (
	"context"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Reach is everything that the erasure of some keys changes. The erasure, the heartbeats and the previews of the tools
// all use it. These are its rules:
//
//   - A key reaches the keys to which it has links (see [store.Link]), among them its event's letters.
//   - The letter of a refused event reaches that event. If another payload has the event's id too, the event's data may
//     be another person's, so the letter reaches only the event's error in the heartbeats.
//   - A collision letter never reaches the event with which it has collided.
//   - Once the letter of a refused event is erased, it reaches only its event's error in the heartbeats. That error
//     remains if the letter's erasure has failed at its last step.
type Reach struct {
	// Letters has the letters that were not named, unless they are erased already. That includes a letter that was
	// handled or given up, which may keep its payload from before an edit, its results or its last error.
	Letters []identity.Key
	// Failing has the keys whose errors leave the heartbeats.
	Failing []identity.Key
	// Skipped has the refused events that are reached, and their letters. These events get a record, so that their
	// redeliveries are skipped.
	Skipped store.Keys

	refusals []refusal // the letters in Skipped
}

// refusal is the letter, in any state, of a refused event that has an id.
type refusal struct {
	letter   identity.Key
	event    store.Event
	isErased bool
}

// Reach finds what the erasure of keys changes. It reads only the rows of these keys and of their linked keys.
func (o *Operator) Reach(ctx context.Context, keys []identity.Key) (Reach, error) {
	_, named, err := o.findUnerased(ctx, keys)
	if err != nil {
		return Reach{}, err
	}

	r := Reach{Skipped: make(store.Keys)}
	roots, isNamed := slices.Clone(keys), setOf(keys)

	for _, refused := range named {
		if refused.isErased {
			r.Failing = append(r.Failing, refused.event.Key)

			continue
		}

		isShared, err := o.hasOtherPayload(ctx, refused, isNamed)
		if err != nil {
			return Reach{}, err
		}

		if isShared {
			r.Failing = append(r.Failing, refused.event.Key)
		} else {
			roots = append(roots, refused.event.Key)
		}
	}

	reached, letters, err := o.followLinks(ctx, roots)
	if err != nil {
		return Reach{}, err
	}

	letters, linked, err := o.findUnerased(ctx, letters)
	if err != nil {
		return Reach{}, err
	}

	r.Letters = letters
	r.Failing = append(r.Failing, reached...)
	isReached := setOf(reached)

	for _, refused := range slices.Concat(named, linked) {
		if isReached[refused.event.Key] && !refused.isErased {
			r.refusals = append(r.refusals, refused)
			r.Skipped[refused.letter] = true
			r.Skipped[refused.event.Key] = true
		}
	}

	return r, nil
}

// findUnerased returns the keys that are on record and not erased, and the refusals among all keys.
func (o *Operator) findUnerased(ctx context.Context, keys []identity.Key) (unerased []identity.Key, found []refusal, err error) {
	if len(keys) == 0 {
		return nil, nil, nil
	}

	entries, err := store.Gather(ctx, o.db, func(tx *store.Tx) ([]Entry, error) {
		entries, err := o.plainEntriesOf(ctx, tx, keys, withoutMessages)
		if err != nil {
			return nil, err
		}

		if err := o.AddResolutions(ctx, tx, entries); err != nil {
			return nil, err
		}

		letters := slices.DeleteFunc(slices.Clone(entries), func(e Entry) bool { return !e.wasRefusal() })
		err = o.addHeads(ctx, tx, letters)

		for _, letter := range letters {
			if ev, ok := letter.refusedEvent(); ok {
				found = append(found, refusal{letter: letter.Key, event: ev, isErased: letter.Erasure != nil})
			}
		}

		return entries, err
	})
	unerased, _ = selectEntries(entries, func(e Entry) bool { return e.Erasure == nil })

	return unerased, found, err
}

// refusedEvent returns the event of a refusal's letter. There is none if the message had no id, or if the letter was
// discarded, and its record has only the printable form of a name.
func (e Entry) refusedEvent() (store.Event, bool) {
	if !e.IsStored { // the event's time has gone with the message
		e.Event.Time = e.Key.Time()
	}

	ev, hasForm := e.collidedEvent()
	hasExactNames := identity.KeyOf(e.Event) == e.Key

	return store.Event{Event: ev, Key: identity.KeyOf(ev)}, hasForm && hasExactNames && ev.ID != ""
}

// hasOtherPayload reports whether a refused event's id has another payload that is neither erased nor named: in the
// event's record, or in a further letter.
func (o *Operator) hasOtherPayload(ctx context.Context, r refusal, isNamed store.Keys) (bool, error) {
	letters, err := o.LinkedLetters(ctx, []identity.Key{r.event.Key})
	if err != nil {
		return false, err
	}

	staying, _, err := o.findUnerased(ctx, append(letters, r.event.Key))
	staying = slices.DeleteFunc(staying, func(key identity.Key) bool { return isNamed[key] })

	if onlyRecordStays := slices.Equal(staying, []identity.Key{r.event.Key}); err != nil || !onlyRecordStays {
		return len(staying) > 0, err
	}

	sameOnShards, err := store.Gather(ctx, o.db, func(tx *store.Tx) ([]bool, error) {
		isSame, err := o.haveSamePayload(ctx, tx, r.event.Key, r.letter)

		return []bool{isSame}, err
	})

	return !slices.Contains(sameOnShards, true), err
}

// LinkedLetters returns the further keys of letters, in any state, to which the links of keys lead.
func (o *Operator) LinkedLetters(ctx context.Context, keys []identity.Key) ([]identity.Key, error) {
	_, letters, err := o.followLinks(ctx, keys)

	return letters, err
}

// followLinks returns keys with all keys to which their links lead, and the further letters among these. A role that
// cannot read links finds none; it cannot erase either.
func (o *Operator) followLinks(ctx context.Context, keys []identity.Key) (reached, letters []identity.Key, err error) {
	visited := setOf(keys)

	for len(keys) > 0 {
		reached = append(reached, keys...)

		links, err := store.Gather(ctx, o.db, func(tx *store.Tx) ([]store.Link, error) {
			byKey, err := o.liveLinksFrom(ctx, tx, keys)

			var links []store.Link
			for _, key := range keys {
				links = append(links, byKey[key]...)
			}

			return links, err
		})
		if o.db.Engine.ClassifyError(err) == store.Forbidden {
			return reached, nil, nil
		}

		if err != nil {
			return nil, nil, err
		}

		keys = nil

		for _, l := range links {
			if visited[l.To] {
				continue
			}

			visited[l.To] = true
			keys = append(keys, l.To)

			if l.Relation == store.Letter {
				letters = append(letters, l.To)
			}
		}
	}

	return reached, letters, nil
}

// liveLinksFrom is linksFrom without the links to a former identity that has become another event's. Several events may
// have the same former identity, and a purge deletes the placeholder of an unfinished event.
func (o *Operator) liveLinksFrom(
	ctx context.Context, tx *store.Tx, keys []identity.Key,
) (map[identity.Key][]store.Link, error) {
	links, err := o.linksFrom(ctx, tx, keys)
	if err != nil {
		return nil, err
	}

	for key, own := range links {
		i := slices.IndexFunc(own, func(l store.Link) bool { return l.Relation == store.FormerIdentity })
		if i < 0 {
			continue
		}

		former, err := o.db.Ledger.Record(ctx, tx, own[i].To, store.WithoutOutputs)
		if err != nil {
			return nil, err
		}

		owner, _, err := tx.PlaceholderOf(ctx, own[i].To)
		if err != nil {
			return nil, err
		}

		if former.Known && owner != key {
			links[key] = slices.Delete(own, i, i+1)
		}
	}

	return links, nil
}

// linksFrom returns the links from each key. A key needs no record for that: a refused event has none.
func (o *Operator) linksFrom(
	ctx context.Context, tx *store.Tx, keys []identity.Key,
) (map[identity.Key][]store.Link, error) {
	links := make(map[identity.Key][]store.Link)

	steps, err := o.StepsWithPrefix(ctx, tx, withoutRepeats(keys), store.LinkPrefix)
	for _, s := range steps {
		if l, ok := s.Link(); ok {
			links[s.Key] = append(links[s.Key], l)
		}
	}

	return links, err
}

func setOf(keys []identity.Key) store.Keys {
	set := make(store.Keys, len(keys))
	for _, key := range keys {
		set[key] = true
	}

	return set
}
