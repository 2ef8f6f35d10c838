package queue

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// StoreLetter stores a collision letter of ev, or the letter of its refusal, in the queue with the given name.
// It reports whether the letter is new.
//
// prepare runs first, in the same transaction. If it returns false, nothing is stored.
//
// The transaction excludes [EraseMessages] for ev. So either prepare sees the erasure, or the erasure sees what prepare
// has written.
func (q *Queue) StoreLetter(
	ctx context.Context, name identity.Key, topic string, ev store.Event, letter Arrival,
	prepare func(tx *store.Tx) (bool, error),
) (isNew bool, err error) {
	err = q.db.Write(ctx, func(tx *store.Tx) error {
		isNew = false

		if err := q.lockErasures(ctx, tx, erasureLocks(ev.Keys())); err != nil {
			return err
		}

		if isWanted, err := prepare(tx); err != nil || !isWanted {
			return err
		}

		arrivals := []Arrival{letter}

		found, err := q.recordEvents(ctx, tx, arrivals)
		if err != nil {
			return err
		}

		// Store would also make the message of an unfinished event due, but a letter never runs by itself.
		isNew = found.fresh[letter.Key]
		if !isNew {
			return nil
		}

		rows, err := q.buildRows(ctx, tx, topic, found, arrivals, make([]Result, len(arrivals)))
		if err != nil {
			return err
		}

		_, err = q.statements.StoreMessages(ctx, tx, name, Lease{}, rows.data, rows.messages)

		return err
	})

	return isNew && err == nil, err
}

// lockErasures takes the locks of ordering keys, among them those of erasureLocks. On MySQL, the locks are rows of the
// upkeep table. A role that may not write that table continues without them, because it must still be able to erase.
func (q *Queue) lockErasures(ctx context.Context, tx *store.Tx, locks []store.OrderingKey) error {
	_, err := q.lockOrderingKeys(ctx, tx, locks)
	if q.db.Engine.ClassifyError(err) == store.Forbidden {
		return nil
	}

	return err
}

// erasureLocks returns ordering keys that no message has, and whose locks stand for the erasure of events. The lock of
// an event's record cannot serve, because a running handler holds it.
func erasureLocks(events []identity.Key) []store.OrderingKey {
	locks := make([]store.OrderingKey, len(events))
	for i, key := range events {
		locks[i] = store.OrderingKeyOf(key, "erasure")
	}

	return locks
}
