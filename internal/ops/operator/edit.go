package operator

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// ErrChanged means that a dead letter no longer has the revision on which an edit is based. It is inbox.ErrChanged.
var ErrChanged = errors.New("the dead letter has changed since it was read")

var errHandled = errors.New("its handler has succeeded and only its outputs are unpublished, " +
	"so an edit would have no effect; requeue or discard it")

// OriginalStep names the step (a value that is stored with an event, like the result of an inbox.Once) that holds a
// message as it was before its first edit. As a step, the original outlives the message and is purged with the event.
// The tab keeps the name apart from the printable names of handlers' steps.
const OriginalStep = "\toriginal message"

// RequeueEdited replaces the payload of a dead letter, and requeues it. In the same transaction, it keeps the original
// message and records the edit. It returns [ErrChanged] unless the dead letter still has the given revision, see
// [Entry.Revision].
func (o *Operator) RequeueEdited(
	ctx context.Context, key identity.Key, revision string, payload []byte, d Decision,
) error {
	keys := []identity.Key{key}

	n, err := o.changeMessages(ctx, keys, requeueing, func(c *queue.Change) (int, error) {
		entries, locked, err := o.lockEntries(ctx, c, keys, withMessages)
		if err != nil {
			return 0, err
		}

		unchanged := locked[key] && len(entries) > 0 && revision != "" && entries[0].Revision() == revision
		if !unchanged {
			return 0, nil
		}

		if !entries[0].ProcessedAt.IsZero() {
			return 0, errHandled
		}

		if entries[0].IsRefusal {
			return 0, errEditOfRefusal
		}

		content := entries[0].Stored

		original := wire.AppendMessages(nil, content.Message)
		if err := o.db.Ledger.KeepStep(ctx, c.Tx, key, OriginalStep, original); err != nil {
			return 0, err
		}

		at, err := o.recordEdit(ctx, c.Tx, entries[0], d)
		if err != nil {
			return 0, err
		}

		content.Message.Payload = payload
		if err := c.ReplaceMessage(ctx, key, wire.AppendStored(nil, content)); err != nil {
			return 0, err
		}

		// The entry in the message's history gets the time of the edit's resolution, so that readers can pair them.
		return c.Requeue(ctx, keys, wire.Record{At: at.UTC(), Kind: wire.Edited})
	})
	if err == nil && n == 0 {
		return ErrChanged
	}

	return err
}

// Revision identifies the state of a dead letter that was read with its message. It is "" for other entries.
func (e Entry) Revision() string {
	if e.DeadAt.IsZero() || e.Message == nil {
		return ""
	}

	hash := sha256.Sum256(wire.AppendStored(binary.AppendVarint(nil, e.DeadAt.UnixMicro()), e.Stored))

	return hex.EncodeToString(hash[:16])
}
