package sqlite

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file reads the records of events, for example to find out why a claim has found an event on record. A
// fingerprint is a checksum of the event's payload, and is 0 if it is unknown.

const (
	recordWithoutOutputs = `SELECT processed_at IS NOT NULL, ` + fingerprint +
		`, NULL FROM {ledger} AS l WHERE key = ?1`
	recordWithOutputs = `SELECT processed_at IS NOT NULL, ` + fingerprint +
		`, (SELECT messages FROM {outputs} WHERE key = ?1) FROM {ledger} AS l WHERE key = ?1`
)

// Record reads the ledger and the outputs in one statement.
func (Engine) Record(ctx context.Context, tx *store.Tx, key identity.Key, outputs bool) (store.Record, error) {
	if outputs {
		return tx.Record(ctx, recordWithOutputs, key[:])
	}

	return tx.Record(ctx, recordWithoutOutputs, key[:])
}

// Processed tests whether events are processed.
func (Engine) Processed(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Sightings, error) {
	return tx.Sightings(ctx,
		`SELECT key, `+fingerprint+`, processed_at IS NOT NULL FROM {ledger} AS l WHERE key {in_list}`,
		keyList(keys))
}

// Duplicates returns the records of processed events.
func (Engine) Duplicates(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Records, error) {
	return tx.ProcessedRecords(ctx,
		`SELECT key, `+fingerprint+`, (SELECT messages FROM {outputs} AS o WHERE o.key = l.key)
		FROM {ledger} AS l WHERE key {in_list} AND processed_at IS NOT NULL`, keyList(keys))
}
