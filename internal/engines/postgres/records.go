package postgres

import (
	"context"
	"database/sql"
	"encoding/binary"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file reads the records of events, for example to find out why a claim has found an event on record. A
// fingerprint is a checksum of the event's payload, and is 0 if it is unknown.
//
// Every statement here also returns isReplicated, which says whether commits wait for a standby (see replication.go).
// The statements for several keys run after useIndexesOnce, and undo it with restorePlanner, which yields an empty
// text.

// These statements avoid EXISTS, with which the planner would keep a generic plan that locks all partitions.
const (
	recordWithoutOutputs = `SELECT processed_at IS NOT NULL, COALESCE(fingerprint, 0), NULL::bytea, ` + isReplicated +
		` FROM {ledger} WHERE key = $1`
	recordWithOutputs = `SELECT processed_at IS NOT NULL, COALESCE(fingerprint, 0),
			(SELECT messages FROM {outputs} WHERE key = $1), ` + isReplicated + `
		FROM {ledger} WHERE key = $1`
)

// Record reads the ledger and the outputs in one statement, so that the result is consistent even while the event is
// being purged.
func (Engine) Record(ctx context.Context, tx *store.Tx, key identity.Key, outputs bool) (r store.Record, err error) {
	statement := recordWithoutOutputs
	if outputs {
		statement = recordWithOutputs
	}

	err = tx.Each(ctx, func(rows *sql.Rows) error {
		r.Known = true

		return rows.Scan(&r.Processed, &r.Fingerprint, &r.Outputs, &tx.Replicated)
	}, statement, key.String())

	return r, err
}

var processed = `SELECT ` + packSightings(`l.processed_at IS NOT NULL`) + `, ` + restorePlanner +
	` || ` + isReplicated + `
	FROM {ledger} AS l WHERE l.key = ANY($1::uuid[])`

// Processed tests whether events are processed.
func (Engine) Processed(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Sightings, error) {
	if err := tx.Run(ctx, useIndexesOnce); err != nil {
		return nil, err
	}

	return querySightings(ctx, tx, processed, keys)
}

// packSightings returns SQL that packs all events l into one value, because drivers are slow with many rows. Each event
// has its key (16 bytes), its fingerprint (4) and the result of the condition (1).
func packSightings(condition string) string {
	return `string_agg(uuid_send(l.key) || int4send(COALESCE(l.fingerprint, 0)) || boolsend((` + condition +
		`) IS TRUE), '')`
}

// querySightings runs a statement with two columns, packSightings and isReplicated. It unpacks the first, and stores
// the second in tx.Replicated.
func querySightings(ctx context.Context, tx *store.Tx, statement string, keys []identity.Key) (store.Sightings, error) {
	const fingerprintAt, conditionAt, size = 16, 20, 21

	var packed []byte

	err := tx.Each(ctx, func(rows *sql.Rows) error {
		return rows.Scan(&packed, &tx.Replicated)
	}, statement, keyList(keys))
	found := make(store.Sightings, len(keys))

	for ; len(packed) >= size; packed = packed[size:] {
		found[identity.Key(packed)] = store.Sighting{
			Fingerprint: store.Fingerprint(binary.BigEndian.Uint32(packed[fingerprintAt:])),
			Matches:     packed[conditionAt] != 0,
		}
	}

	return found, err
}

// duplicates packs the records of all processed events into one value, because drivers are slow with many rows. Each
// record has the key (16 bytes), the fingerprint (4), the size of the outputs (4) and the outputs.
const duplicates = `SELECT string_agg(uuid_send(l.key) || int4send(COALESCE(l.fingerprint, 0))
		|| COALESCE((SELECT int4send(length(o.messages)) || o.messages FROM {outputs} AS o WHERE o.key = l.key),
			int4send(0)), '')
		FILTER (WHERE l.processed_at IS NOT NULL), ` + restorePlanner + ` || ` + isReplicated + `
	FROM {ledger} AS l WHERE l.key = ANY($1::uuid[])`

// Duplicates returns the records of processed events.
func (Engine) Duplicates(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Records, error) {
	const fingerprintAt, sizeAt, outputsAt = 16, 20, 24

	if err := tx.Run(ctx, useIndexesOnce); err != nil {
		return nil, err
	}

	var packed []byte

	err := tx.Each(ctx, func(rows *sql.Rows) error {
		return rows.Scan(&packed, &tx.Replicated)
	}, duplicates, keyList(keys))
	found := make(store.Records, len(keys))

	for len(packed) > 0 {
		end := outputsAt + binary.BigEndian.Uint32(packed[sizeAt:])
		found[identity.Key(packed)] = store.Record{
			Known: true, Processed: true, Outputs: packed[outputsAt:end],
			Fingerprint: store.Fingerprint(binary.BigEndian.Uint32(packed[fingerprintAt:])),
		}
		packed = packed[end:]
	}

	return found, err
}
