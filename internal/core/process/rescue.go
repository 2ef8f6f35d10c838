package process

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/relay"
	"github.com/watermill-inbox/inbox/internal/store"
)

// If a handler commits the transaction by itself, its claim is committed before the inbox has stored any messages. In a
// batch, so are the claims of the other events. The transaction then fails, and the next attempts find duplicates,
// which publish only the messages on record. The handlers' messages would be lost, so RescueOutputs stores them in a
// transaction of its own.

// RescueOutputs is called after a failed transaction has been stopped. It stores the messages of the handlers that have
// succeeded, if their claims are committed. Any goroutine may call it, also repeatedly.
func (t *Transaction) RescueOutputs() {
	detector, ok := t.p.DB.Engine.(store.CommitDetector)
	if !ok {
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), CleanupTimeout)
	defer cancel()

	for _, m := range t.Members {
		outputs := m.finalOutputs()
		if outputs.IsEmpty() {
			continue
		}

		relay.Stamp(&outputs)

		db := t.p.DB
		event := m.Call.Event
		committed := false

		err := db.Within(ctx, store.Limits{ShardKey: event.ShardKey}, func(own *store.Tx) (err error) {
			committed, err = detector.IsClaimedBy(ctx, own, t.Store.Stamp, event.Key)
			if err != nil || !committed {
				return err
			}

			record, err := db.Ledger.Record(ctx, own, event.Key, store.WithOutputs)
			if err == nil && record.Processed && len(record.Outputs) == 0 {
				_, err = db.Ledger.StoreOutputs(ctx, own, event.Key, relay.Row(outputs))
			}

			return err
		})

		switch {
		case err == nil:
		case !committed: // no commit is known, and the next attempt meets the same error
			return
		default:
			advice.LostOutputs.Log(db.Settings.Logger, err, event.LogFields())
		}
	}
}

// mayHideCommit reports whether a commit could have escaped the session: the end of ctx has closed the connection, or a
// statement was unusual enough to engage the [store.Guard]. It returns false if the transaction has no stamp to
// identify its claims, because only the stamp tells such a commit from another transaction's commit.
func (t *Transaction) mayHideCommit(ctx context.Context) bool {
	if t.Store.Stamp == "" {
		return false
	}

	return ctx.Err() != nil || (t.Store.Guard != nil && t.Store.Guard.IsEngaged())
}

// finalOutputs returns the handler's messages if the handler has succeeded, and otherwise no messages.
func (m *Member) finalOutputs() wire.Outputs {
	m.mu.Lock()
	defer m.mu.Unlock()

	if !m.succeeded.Load() || m.kept.failure != nil {
		return wire.Outputs{}
	}

	return wire.Outputs{Returned: m.outputs.Returned, Kept: m.kept.publications}
}
