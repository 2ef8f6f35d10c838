package queue

import (
	"context"
	"errors"
	"slices"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Change is a transaction in which an operator changes stored messages. It holds the locks of their ordering keys.
type Change struct {
	Tx *store.Tx

	queue *Queue
	keys  []identity.Key
	order []store.OrderingKey // sorted
}

// ChangeMessages runs an operator's action on each shard, under the locks of the messages' ordering keys, and then
// makes the next message of each key due. change returns the number of events that it has changed.
func ChangeMessages(
	ctx context.Context, db *store.DB, keys []identity.Key, change func(c *Change) (int, error),
) (int64, error) {
	return changeOnShards(ctx, db, keys, nil, change)
}

// EraseMessages is like [ChangeMessages], and also excludes [Queue.StoreLetter] for the events.
func EraseMessages(
	ctx context.Context, db *store.DB, keys []identity.Key, change func(c *Change) (int, error),
) (int64, error) {
	return changeOnShards(ctx, db, keys, erasureLocks(keys), change)
}

func changeOnShards(
	ctx context.Context, db *store.DB, keys []identity.Key, further []store.OrderingKey,
	change func(c *Change) (int, error),
) (total int64, err error) {
	if len(keys) == 0 {
		return 0, nil
	}

	err = db.EachShard(ctx, func(shard *store.DB) error {
		n, err := For(shard).changeMessages(ctx, keys, further, change)
		total += n

		return err
	})

	return total, err
}

// changeMessages is the transaction of one shard. It also takes the locks of the further ordering keys.
func (q *Queue) changeMessages(
	ctx context.Context, keys []identity.Key, further []store.OrderingKey, change func(c *Change) (int, error),
) (int64, error) {
	var changed int

	err := q.writeOrdered(ctx, func(tx *store.Tx, active activeSeqs) error {
		order, err := q.statements.OrderingKeys(ctx, tx, keys)
		if err != nil {
			return err
		}

		if len(further) > 0 { // a single call takes all locks in ascending order
			if err := q.lockErasures(ctx, tx, slices.Concat(order, further)); err != nil {
				return err
			}
		}

		order, err = q.lockOrderingKeys(ctx, tx, order)
		if err != nil {
			return err
		}

		changed, err = change(&Change{Tx: tx, queue: q, keys: keys, order: order})
		if err != nil {
			return err
		}

		return q.makeNextDue(ctx, tx, order, active)
	})
	if errors.Is(err, errStoredMeanwhile) {
		return q.changeMessages(ctx, keys, further, change)
	}

	if err != nil {
		return 0, err
	}

	return int64(changed), nil
}

// errStoredMeanwhile makes changeMessages begin again. Deleting a message without the lock of its ordering key could
// leave the key without a due message.
var errStoredMeanwhile = errors.New("a message was stored after the ordering keys were locked")

// LockUnleased locks the messages that no worker has, and returns their keys. If a message has been stored meanwhile
// under an ordering key that the Change has not locked, it returns an error that makes [ChangeMessages] begin again.
func (c *Change) LockUnleased(ctx context.Context) (store.Keys, error) {
	locked, err := c.queue.statements.LockUnleased(ctx, c.Tx, c.keys)
	if err != nil {
		return nil, err
	}

	needed, err := c.queue.statements.OrderingKeys(ctx, c.Tx, c.keys)
	if err != nil {
		return nil, err
	}

	for _, k := range needed {
		if _, hasLock := slices.BinarySearch(c.order, k); !hasLock {
			return nil, errStoredMeanwhile
		}
	}

	return locked, nil
}

// Requeue makes some of the Change's messages due, adds the action to their histories, and returns their number.
func (c *Change) Requeue(ctx context.Context, keys []identity.Key, action wire.Record) (int, error) {
	requeued, err := c.queue.statements.Requeue(ctx, c.Tx, keys)
	if err == nil {
		err = c.queue.recordAction(ctx, c.Tx, requeued, action)
	}

	// Requeued messages go first, so the keys' due messages must wait again. changeMessages then picks the next.
	if err == nil && len(c.order) > 0 {
		err = c.queue.statements.MakeNotDue(ctx, c.Tx, c.order, c.queue.bounds.of(c.order))
	}

	return len(requeued), err
}

// Abandon deletes locked messages, and records their events as processed.
func (c *Change) Abandon(ctx context.Context, keys []identity.Key) error {
	return c.queue.statements.Abandon(ctx, c.Tx, keys)
}

// DeleteResults deletes the outputs and the steps (see [store.Step]) of events.
func (c *Change) DeleteResults(ctx context.Context, keys []identity.Key) error {
	return c.queue.statements.DeleteResults(ctx, c.Tx, keys)
}

// ReplaceMessage replaces the encoding of a locked message.
func (c *Change) ReplaceMessage(ctx context.Context, key identity.Key, data []byte) error {
	return c.queue.statements.ReplaceMessage(ctx, c.Tx, key, data)
}

// Forget deletes everything about an event, and reports whether there was anything.
//
// Unlike all other transactions, Forget locks the ordering key after its change. The deletion waits for a transaction
// that is handling the event, and that transaction needs the lock of the ordering key. The reversed order can deadlock
// with a third transaction; one side then begins again.
func (q *Queue) Forget(ctx context.Context, key identity.Key) (known bool, err error) {
	err = q.writeOrdered(ctx, func(tx *store.Tx, active activeSeqs) error {
		order, err := q.statements.OrderingKeys(ctx, tx, []identity.Key{key})
		if err != nil {
			return err
		}

		const withSteps = true

		known, err = q.statements.Forget(ctx, tx, key, withSteps)
		if err != nil {
			return err
		}

		order, err = q.lockOrderingKeys(ctx, tx, order)
		if err != nil {
			return err
		}

		return q.makeNextDue(ctx, tx, order, active)
	})

	return known, err
}
