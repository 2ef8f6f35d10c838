package operator

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// ForgetEvent deletes everything about an event, and reports whether there was anything.
func (o *Operator) ForgetEvent(ctx context.Context, key identity.Key) (known bool, err error) {
	err = o.db.EachShard(ctx, func(shard *store.DB) error {
		if err := forgetPlaceholders(ctx, shard, key); err != nil {
			return err
		}

		found, err := queue.For(shard).Forget(ctx, key)
		known = known || found

		return err
	})

	return known, err
}

// forgetPlaceholders deletes an event's placeholders, with their copies of its outputs. A placeholder is a record under
// the event's former identity. It makes old processes, which still use that identity, skip the event; see
// inbox.WithFormerIdentity.
func forgetPlaceholders(ctx context.Context, shard *store.DB, key identity.Key) error {
	placeholders, err := store.Query(ctx, shard, func(tx *store.Tx) ([]identity.Key, error) {
		if err := schema.For(shard).CheckPolicies(ctx, tx, forgetting); err != nil {
			return nil, err
		}

		links, err := tx.ReadLinks(ctx, key)
		if err != nil {
			return nil, err
		}

		return placeholdersAmong(ctx, tx, key, links)
	})
	if err != nil {
		return err
	}

	for _, placeholder := range placeholders {
		if _, err := queue.For(shard).Forget(ctx, placeholder); err != nil {
			return err
		}
	}

	return nil
}

// placeholdersAmong returns the placeholders to which an event's links lead.
func placeholdersAmong(
	ctx context.Context, tx *store.Tx, key identity.Key, links []store.Link,
) (found []identity.Key, err error) {
	for _, l := range links {
		if l.Relation != store.FormerIdentity {
			continue
		}

		// Check that the record is still this event's placeholder. The placeholder may have been deleted, and an old
		// process may have recorded the event under the same key since.
		current, _, err := tx.PlaceholderOf(ctx, l.To)
		if err != nil {
			return nil, err
		}

		if current == key {
			found = append(found, l.To)
		}
	}

	return found, nil
}
