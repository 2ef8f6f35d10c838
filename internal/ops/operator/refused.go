package operator

import (
	"context"
	"errors"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// The letter of a refused event has the form of a collision letter, and lies in a queue that no subscriber reads.
// Nothing may run it: it would run under its own key, and its event could then run again.

var errEditOfRefusal = errors.New("it is the letter of a refused event, which no requeue runs; " +
	"publish its message again under the same id")

// ForgetNeedlessLetters deletes the letters of refused events that have got a record since.
func (o *Operator) ForgetNeedlessLetters(ctx context.Context) error {
	return o.db.EachShard(ctx, func(shard *store.DB) error {
		keys, err := store.Query(ctx, shard, func(tx *store.Tx) ([]identity.Key, error) {
			return o.DeadLettersFrom(ctx, tx, queue.FirstOfRefusals)
		})
		if err != nil {
			return err
		}

		for page := range slices.Chunk(keys, scanPage) {
			needless, err := For(shard).findNeedless(ctx, page)
			if err != nil {
				return err
			}

			for _, key := range needless {
				if _, err := queue.For(shard).Forget(ctx, key); err != nil {
					return err
				}
			}
		}

		return nil
	})
}

// findNeedless leaves out a letter whose event's id is on record with another payload.
func (o *Operator) findNeedless(ctx context.Context, keys []identity.Key) ([]identity.Key, error) {
	letters, err := o.Summarize(ctx, keys)
	if err != nil {
		return nil, err
	}

	var events []identity.Key

	lettersOf := make(map[identity.Key][]identity.Key)

	for _, letter := range letters {
		if ev, ok := letter.collidedEvent(); ok && letter.IsRefusal {
			key := identity.KeyOf(ev)
			events = append(events, key)
			lettersOf[key] = append(lettersOf[key], letter.Key)
		}
	}

	return store.Query(ctx, o.db, func(tx *store.Tx) (needless []identity.Key, err error) {
		recorded, err := o.plainEntriesOf(ctx, tx, events, withoutMessages)
		if err != nil {
			return nil, err
		}

		for _, e := range recorded {
			if !e.IsStored && e.ProcessedAt.IsZero() { // nothing but the letter has the event, as during its erasure
				continue
			}

			for _, letter := range lettersOf[e.Key] {
				isSame, err := o.haveSamePayload(ctx, tx, e.Key, letter)
				if err != nil {
					return nil, err
				}

				if isSame {
					needless = append(needless, letter)
				}
			}
		}

		return needless, nil
	})
}

// recordRefused records a refused event as unprocessed, with the fingerprint and on the shard of its letter. It reports
// whether the record is new. If a handler has the event, the error is a lock timeout or [store.ErrInFlight].
func (o *Operator) recordRefused(ctx context.Context, r refusal) (isNew bool, err error) {
	record := func(tx *store.Tx) error {
		found, err := o.db.Ledger.Processed(ctx, tx, []identity.Key{r.letter, r.event.Key})
		letter, isLettersShard := found[r.letter]
		_, isRecorded := found[r.event.Key]

		if err != nil || !isLettersShard || isRecorded {
			return err
		}

		r.event.Fingerprint = letter.Fingerprint

		r.event.ShardKey, err = tx.ShardKeyOf(ctx, r.letter)
		if err != nil {
			return err
		}

		fresh, err := o.db.Ledger.StoreEvents(ctx, tx, []store.Event{r.event})
		isNew = fresh[r.event.Key]

		if err == nil && !isNew { // a handler has just committed, perhaps another payload
			return store.ErrInFlight
		}

		return err
	}

	err = o.db.EachShard(ctx, func(shard *store.DB) error { return shard.Write(ctx, record) })

	return isNew && err == nil, err
}

// haveSamePayload compares the fingerprints of two records. An unknown fingerprint matches, as it does for a duplicate.
func (o *Operator) haveSamePayload(ctx context.Context, tx *store.Tx, a, b identity.Key) (bool, error) {
	first, err := o.db.Ledger.Record(ctx, tx, a, store.WithoutOutputs)
	if err != nil || !first.Known {
		return false, err
	}

	second, err := o.db.Ledger.Record(ctx, tx, b, store.WithoutOutputs)

	return first.Fingerprint == second.Fingerprint || first.Fingerprint == 0 || second.Fingerprint == 0, err
}
