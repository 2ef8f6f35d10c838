package operator

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// changeMessages runs an action that requeues, edits, cancels or discards the events with the given keys. On
// each shard, it calls change in a transaction that holds the locks of their messages' ordering keys (see
// [queue.ChangeMessages]). change returns the number of changed events, and changeMessages returns the sum. It fails
// before the change if row-level security denies the needed access.
func (o *Operator) changeMessages(
	ctx context.Context, keys []identity.Key, needed schema.Needs, change func(c *queue.Change) (int, error),
) (int64, error) {
	return queue.ChangeMessages(ctx, o.db, keys, o.withAccess(ctx, needed, change))
}

// withAccess returns a change that fails at once if row-level security denies the needed access.
func (o *Operator) withAccess(
	ctx context.Context, needed schema.Needs, change func(c *queue.Change) (int, error),
) func(c *queue.Change) (int, error) {
	return func(c *queue.Change) (int, error) {
		if err := schema.For(o.db).CheckPolicies(ctx, c.Tx, needed); err != nil {
			return 0, err
		}

		return change(c)
	}
}

// The access that each action needs. It is checked first, because an action would succeed without effect if row-level
// security hid its rows.
var (
	requeueing = schema.Needs{"payloads": schema.Change}
	abandoning = schema.Needs{"payloads": schema.Change | schema.Remove, "ledger": schema.Change}
	erasing    = schema.Needs{
		"payloads": schema.Change | schema.Remove,
		"ledger":   schema.Change,
		"outputs":  schema.Remove,
		"steps":    schema.Remove,
	}
	forgetting = schema.Needs{
		"payloads": schema.Remove,
		"ledger":   schema.Remove,
		"outputs":  schema.Remove,
		"steps":    schema.Remove,
	}
	pausing = schema.Needs{"upkeep": schema.Remove}

	droppingOutputs = schema.Needs{"outputs": schema.Remove}
)

// lockEntries locks the messages that no worker has leased. It returns the entries of all keys that are on record,
// whether locked or not, and the keys that it has locked. If messages is set, the entries include their messages.
func (o *Operator) lockEntries(
	ctx context.Context, c *queue.Change, keys []identity.Key, messages bool,
) ([]Entry, store.Keys, error) {
	locked, err := c.LockUnleased(ctx)
	if err != nil {
		return nil, nil, err
	}

	entries, err := o.plainEntriesOf(ctx, c.Tx, keys, messages)

	return entries, locked, err
}

// isInUse reports whether the event has a stored message that lockEntries could not lock, because a worker has it.
func (e Entry) isInUse(locked store.Keys) bool { return e.IsStored && !locked[e.Key] }
