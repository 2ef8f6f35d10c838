package store

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/wire"
)

// CancelAll gives up unprocessed events whose messages wait, and returns their number.
func (o *Operator) CancelAll(ctx context.Context, keys []identity.Key) (int64, error) {
	return o.changeMessages(ctx, keys, func(tx *Tx, order []OrderingKey) (int, error) {
		entries, locked, err := o.lockEntries(ctx, tx, keys, order, false)
		if err != nil {
			return 0, err
		}

		var waiting []identity.Key

		for _, e := range entries {
			if locked[e.Key] && e.DeadAt.IsZero() && e.ProcessedAt.IsZero() {
				waiting = append(waiting, e.Key)
			}
		}

		return len(waiting), o.db.queueStatements.Abandon(ctx, tx, waiting)
	})
}

// ErrChanged is inbox.ErrChanged.
var ErrChanged = errors.New("the dead letter has changed since it was read")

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

	n, err := o.changeMessages(ctx, keys, func(tx *Tx, order []OrderingKey) (int, error) {
		entries, locked, err := o.lockEntries(ctx, tx, keys, order, true)
		if err != nil || !locked[key] || len(entries) == 0 || revision == "" || entries[0].Revision() != revision {
			return 0, err
		}

		content := entries[0].Stored
		if err := o.db.Ledger.KeepStep(ctx, tx, key, OriginalStep, wire.AppendMessages(nil, content.Message)); err != nil {
			return 0, err
		}

		content.Message.Payload = payload
		if err := o.db.queueStatements.ReplaceMessage(ctx, tx, key, wire.AppendStored(nil, content)); err != nil {
			return 0, err
		}

		return o.requeue(ctx, tx, keys, order, wire.Edited)
	})
	if err == nil && n == 0 {
		return ErrChanged
	}

	return err
}

// lockEntries locks the messages that no worker has, and then reads the entries of all keys. order has the ordering keys that
// the transaction has locked, sorted.
func (o *Operator) lockEntries(ctx context.Context, tx *Tx, keys []identity.Key, order []OrderingKey, messages bool) ([]Entry, Keys, error) {
	locked, err := o.db.queueStatements.LockUnleased(ctx, tx, keys)
	if err != nil {
		return nil, nil, err
	}

	needed, err := o.db.queueStatements.OrderingKeys(ctx, tx, keys)
	if err != nil {
		return nil, nil, err
	}

	for _, k := range needed {
		if _, held := slices.BinarySearch(order, k); !held {
			return nil, nil, errStoredMeanwhile
		}
	}

	entries, err := o.entriesOf(ctx, tx, keys, messages)

	return entries, locked, err
}

// errStoredMeanwhile makes changeMessages begin again. Deleting a message without the lock of its ordering key could leave the
// key without a due message.
var errStoredMeanwhile = errors.New("a message was stored after the ordering keys were locked")
