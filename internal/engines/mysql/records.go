package mysql

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file reads the records of events, for example to find out why a claim has found an event on record. A
// fingerprint is a checksum of the event's payload, and is 0 if it is unknown.

const (
	recordWithoutOutputs = `SELECT l.processed_at IS NOT NULL, COALESCE(l.fingerprint, 0), NULL ` +
		`FROM {ledger} AS l WHERE l.key = ?`
	recordWithOutputs = `SELECT l.processed_at IS NOT NULL, COALESCE(l.fingerprint, 0),
			(SELECT o.messages FROM {outputs} AS o WHERE o.key = l.key)
		FROM {ledger} AS l WHERE l.key = ?`
)

// Record reads the ledger and the outputs in one statement. It is the transaction's first read, so it sees the commit
// of any transaction for which the claim has waited.
func (Engine) Record(ctx context.Context, tx *store.Tx, key identity.Key, outputs bool) (store.Record, error) {
	if outputs {
		return tx.Record(ctx, recordWithOutputs, key[:])
	}

	return tx.Record(ctx, recordWithoutOutputs, key[:])
}

const processed = `SELECT l.key, COALESCE(l.fingerprint, 0), l.processed_at IS NOT NULL FROM {keys}
	STRAIGHT_JOIN {ledger} AS l FORCE INDEX (PRIMARY) ON l.key = UNHEX(r.k)`

// Processed tests whether events are processed.
func (Engine) Processed(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Sightings, error) {
	return tx.Sightings(ctx, processed, keyList(keys))
}

const duplicates = `SELECT l.key, COALESCE(l.fingerprint, 0),
		(SELECT o.messages FROM {outputs} AS o WHERE o.key = l.key)
	FROM {keys} STRAIGHT_JOIN {ledger} AS l FORCE INDEX (PRIMARY) ON l.key = UNHEX(r.k)
	WHERE l.processed_at IS NOT NULL`

// Duplicates returns the records of processed events.
func (Engine) Duplicates(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Records, error) {
	return tx.ProcessedRecords(ctx, duplicates, keyList(keys))
}
