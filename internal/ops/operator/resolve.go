package operator

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"slices"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// CancelAll gives up unprocessed events whose messages wait, and returns their number.
func (o *Operator) CancelAll(ctx context.Context, keys []identity.Key, d Decision) (int64, error) {
	return o.changeMessages(ctx, keys, abandoning, func(c *queue.Change) (int, error) {
		entries, locked, err := o.lockEntries(ctx, c, keys, false)
		if err != nil {
			return 0, err
		}

		waiting := slices.DeleteFunc(entries, func(e Entry) bool { return !locked[e.Key] || !e.DeadAt.IsZero() || !e.ProcessedAt.IsZero() })
		if err := c.Abandon(ctx, keysOfEntries(waiting)); err != nil {
			return 0, err
		}

		return len(waiting), o.recordResolutions(ctx, c.Tx, waiting, wire.Cancelled, d)
	})
}

// ErrChanged is inbox.ErrChanged.
var ErrChanged = errors.New("the dead letter has changed since it was read")

var errHandled = errors.New("its handler has succeeded and only its outputs are unpublished, so an edit would have no effect; requeue or discard it")

// dropOutputs empties the outputs of discarded events that were processed, so that a redelivery does not publish them again.
func (o *Operator) dropOutputs(ctx context.Context, tx *store.Tx, discarded []Entry) error {
	for _, e := range discarded {
		if e.ProcessedAt.IsZero() {
			continue
		}

		if _, err := o.db.Ledger.StoreOutputs(ctx, tx, e.Key, wire.AppendOutputs(nil, wire.Outputs{})); err != nil {
			return err
		}
	}

	return nil
}

// OriginalStep names the step whose result is a message as it was before its first edit. As a step, the original outlives the
// message and is purged with the event. The tab keeps the name apart from the printable names of handlers' steps.
const OriginalStep = "\toriginal message"

// Revision identifies the state of a dead letter that was read with its message. It is "" for other entries.
func (e Entry) Revision() string {
	if e.DeadAt.IsZero() || e.Message == nil {
		return ""
	}

	hash := sha256.Sum256(wire.AppendStored(binary.AppendVarint(nil, e.DeadAt.UnixMicro()), e.Stored))

	return hex.EncodeToString(hash[:16])
}

// RequeueEdited replaces the payload of a dead letter that still has this revision, and requeues it.
func (o *Operator) RequeueEdited(ctx context.Context, key identity.Key, revision string, payload []byte) error {
	keys := []identity.Key{key}

	n, err := o.changeMessages(ctx, keys, requeueing, func(c *queue.Change) (int, error) {
		entries, locked, err := o.lockEntries(ctx, c, keys, true)
		if err != nil || !locked[key] || len(entries) == 0 || revision == "" || entries[0].Revision() != revision {
			return 0, err
		}

		if !entries[0].ProcessedAt.IsZero() {
			return 0, errHandled
		}

		content := entries[0].Stored
		if err := o.db.Ledger.KeepStep(ctx, c.Tx, key, OriginalStep, wire.AppendMessages(nil, content.Message)); err != nil {
			return 0, err
		}

		content.Message.Payload = payload
		if err := c.ReplaceMessage(ctx, key, wire.AppendStored(nil, content)); err != nil {
			return 0, err
		}

		return c.Requeue(ctx, wire.Edited)
	})
	if err == nil && n == 0 {
		return ErrChanged
	}

	return err
}

// lockEntries locks the messages that no worker has, and then reads the entries of all keys.
func (o *Operator) lockEntries(ctx context.Context, c *queue.Change, keys []identity.Key, messages bool) ([]Entry, store.Keys, error) {
	locked, err := c.LockUnleased(ctx)
	if err != nil {
		return nil, nil, err
	}

	entries, err := o.plainEntriesOf(ctx, c.Tx, keys, messages)

	return entries, locked, err
}
