package store

import (
	"context"
	"errors"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/wire"
)

// Operator runs the queries and actions of the command line, the console and the operator API.
type Operator struct {
	OperatorStatements

	db *DB
}

// OperatorStatements are the operator's statements that need no ordering lock.
type OperatorStatements interface {
	// Discard deletes the messages of dead letters that were given up before a time, and records their events as processed.
	Discard(ctx context.Context, tx *Tx, keys []identity.Key, before Time) (Keys, error)
	// Pause has workers take no more messages of a consumer, or ends that. Paused returns the consumers for which this holds,
	// ordered by name. It is in the table of the upkeep.
	Pause(ctx context.Context, tx *Tx, consumer string, paused bool) error
	Paused(ctx context.Context, tx *Tx) ([]string, error)

	// CopyStatements returns how to read a part of an inbox, and how to write it in another database.
	CopyStatements(part Part) CopyStatements

	// Page returns the positions of the next events of a listing.
	Page(ctx context.Context, tx *Tx, l Listing, after Position, limit int) ([]Position, error)
	// ScanDeadLetters reads a page of [NewestDeadLetters], and tests whether the encoded messages contain a text, unless it is empty.
	ScanDeadLetters(ctx context.Context, tx *Tx, after Position, limit int, text []byte) ([]Candidate, error)
	// Search returns the keys of events with a printable id, from one key to another. It reads all events between them.
	Search(ctx context.Context, tx *Tx, id string, lowest, highest identity.Key) ([]identity.Key, error)
	// Entries returns what is on record about events, in any order, with their messages if wanted.
	Entries(ctx context.Context, tx *Tx, keys []identity.Key, messages bool) ([]Entry, error)
	// Counts counts the events of spans of time by consumer. It reads up to limit events of each span that have a time, in the
	// order of these times, and as many that have none, in the order in which they were processed.
	Counts(ctx context.Context, tx *Tx, spans []Span, limit int) ([]Count, error)
	// Stats counts unfinished messages and dead letters by consumer. Of each kind it counts up to limit, divided among the queues,
	// but up to leastOfQueue of each in any case.
	Stats(ctx context.Context, tx *Tx, limit, leastOfQueue int) ([]ConsumerStats, error)
	// Size returns the size of all tables on disk.
	Size(ctx context.Context, tx *Tx) (Size, error)
}

// RequeueAll makes dead letters due again, with their full number of attempts, and messages that wait for their next
// attempt. It returns how many of the keys were one or the other. A message with an ordering key goes before those that
// wait, but not before one that is leased.
func (o *Operator) RequeueAll(ctx context.Context, keys []identity.Key) (int64, error) {
	return o.changeMessages(ctx, keys, func(tx *Tx, order []OrderingKey) (int, error) {
		return o.requeue(ctx, tx, keys, order, wire.Requeued)
	})
}

func (o *Operator) requeue(ctx context.Context, tx *Tx, keys []identity.Key, order []OrderingKey, action wire.Kind) (int, error) {
	requeued, err := o.db.queueStatements.Requeue(ctx, tx, keys)
	if err == nil {
		err = o.db.Queue.recordAction(ctx, tx, requeued, action)
	}

	if err == nil && len(order) > 0 {
		err = o.db.queueStatements.MakeNotDue(ctx, tx, order, tx.db.Queue.bounds.of(order))
	}

	return len(requeued), err
}

// DiscardAll deletes dead letters, whose events then count as processed, and returns how many of the keys were dead letters.
func (o *Operator) DiscardAll(ctx context.Context, keys []identity.Key) (int64, error) {
	return o.changeMessages(ctx, keys, func(tx *Tx, _ []OrderingKey) (int, error) {
		discarded, err := o.Discard(ctx, tx, keys, Never)

		return len(discarded), err
	})
}

// changeMessages runs an operator's action under the locks of the messages' ordering keys, and then makes the next message
// of each key due. change returns the number of events that it has changed.
func (o *Operator) changeMessages(ctx context.Context, keys []identity.Key, change func(tx *Tx, order []OrderingKey) (int, error)) (total int64, err error) {
	if len(keys) == 0 {
		return 0, nil
	}

	err = o.db.EachShard(ctx, func(shard *DB) error {
		n, err := shard.Operator.changeOnShard(ctx, keys, change)
		total += n

		return err
	})

	return total, err
}

func (o *Operator) changeOnShard(ctx context.Context, keys []identity.Key, change func(tx *Tx, order []OrderingKey) (int, error)) (int64, error) {
	var changed int

	err := o.db.Queue.inOrder(ctx, func(tx *Tx, active activeSeqs) error {
		order, err := o.db.queueStatements.OrderingKeys(ctx, tx, keys)
		if err != nil {
			return err
		}

		if order, err = o.db.Queue.lockOrderingKeys(ctx, tx, order); err != nil {
			return err
		}

		if changed, err = change(tx, order); err != nil {
			return err
		}

		return o.db.Queue.makeNextDue(ctx, tx, order, active)
	})
	if errors.Is(err, errStoredMeanwhile) {
		return o.changeOnShard(ctx, keys, change)
	}

	if err != nil {
		return 0, err
	}

	return int64(changed), nil
}

// ForgetEvent deletes everything about an event, and reports whether there was anything. Deleting waits for a transaction that is
// handling the event, so the lock of the ordering key comes afterwards: others need it. All others take it first, and if that
// ends in a deadlock, one of them begins again.
func (o *Operator) ForgetEvent(ctx context.Context, key identity.Key) (known bool, err error) {
	err = o.db.EachShard(ctx, func(shard *DB) error {
		found, err := shard.Operator.forgetOnShard(ctx, key)
		known = known || found

		return err
	})

	return known, err
}

func (o *Operator) forgetOnShard(ctx context.Context, key identity.Key) (known bool, err error) {
	err = o.db.Queue.inOrder(ctx, func(tx *Tx, active activeSeqs) error {
		order, err := o.db.queueStatements.OrderingKeys(ctx, tx, []identity.Key{key})
		if err != nil {
			return err
		}

		if known, err = o.db.queueStatements.Forget(ctx, tx, key, true); err != nil {
			return err
		}

		if order, err = o.db.Queue.lockOrderingKeys(ctx, tx, order); err != nil {
			return err
		}

		return o.db.Queue.makeNextDue(ctx, tx, order, active)
	})

	return known, err
}
