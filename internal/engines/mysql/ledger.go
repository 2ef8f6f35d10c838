package mysql

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file has the claims. A claim records an event as processed at the start of its handler's transaction:
//   - Claim and ClaimBatch insert the records of events that come straight from the broker.
//   - ClaimLeased and ClaimOrphan update the records of unprocessed events, with and without a stored message.
//
// Every claim writes the transaction's stamp, a random number, to the column batch. It also adds a guard, which notices
// when the server ends the transaction; see guard.go. Only sharded tables have the parts of a statement in [[...]].

// A duplicate shows as an error, which undoes its statement and not the transaction. The number of affected rows would
// not do: with ON DUPLICATE KEY UPDATE it depends on the driver's setting clientFoundRows, and INSERT IGNORE hides
// other errors.
const (
	// claimOne waits if the row exists but is not committed yet.
	claimOne = `INSERT INTO {ledger}
			("key", consumer, source, event_id, event_type, fingerprint, processed_at, batch[[, shard_key]])
		VALUES (?, ?, ?, ?, ?, ?, {now}, ?[[, ?]])`
	claimMany = `INSERT INTO {ledger}
			("key", consumer, source, event_id, event_type, fingerprint, processed_at, batch[[, shard_key]])
		SELECT UNHEX(r.k), r.consumer, r.source, r.id, r.type, r.fingerprint, {now},
			CAST(? AS SIGNED)[[, UNHEX(r.shard_key)]]
		FROM {events}`
	// onRecordNow is a locking read, so it sees current rows even at REPEATABLE READ.
	onRecordNow = onRecord + ` LOCK IN SHARE MODE`
)

// Claim records an event as processed, unless it is on record or its ordering key is occupied (see occupied.go).
func (Engine) Claim(ctx context.Context, tx *store.Tx, e store.Event) (bool, error) {
	columns := eventColumns(e)
	columns[0] = e.Key[:] // claimOne takes the key as bytes, not in hexadecimal

	statement := claimOne
	args := routedArgs(tx, append(columns, stamp(tx))...)
	if e.HasOrderingKey() {
		orderingKey := int64(e.UnlessOccupied)
		statement = claimOneUnlessOccupied
		args = append([]any{orderingKey, orderingKey}, args...) // for its two lookups
	}

	claimed, err := runClaim(ctx, tx, statement, args...)
	if errorNumber(err) == duplicateKey {
		err = nil
	}

	return claimed, err
}

// ClaimBatch records events as processed, unless they are on record.
func (Engine) ClaimBatch(ctx context.Context, tx *store.Tx, events []store.Event) (claimed store.Keys, err error) {
	err = withShortLockWait(ctx, tx, func() (err error) {
		claimed, err = insertEvents(ctx, tx, events, onRecordNow, claimMany, stamp(tx))

		return err
	})
	if err != nil || len(claimed) == 0 {
		return claimed, err
	}

	return claimed, addGuard(ctx, tx)
}

// runClaim runs a statement that claims events. If the statement has written a row, runClaim adds the guard that
// notices when the server ends the transaction; see guard.go.
func runClaim(ctx context.Context, tx *store.Tx, statement string, args ...any) (bool, error) {
	n, err := tx.Exec(ctx, statement, args...)
	if err != nil || n == 0 {
		return false, err
	}

	return true, addGuard(ctx, tx)
}

// insertEvents inserts the events that are not on record, and returns their keys. After a duplicate key, it looks the
// known events up with findKnown, and tries again without them. The statement insert gets args, and then the events.
func insertEvents(
	ctx context.Context, tx *store.Tx, events []store.Event, findKnown, insert string, args ...any,
) (store.Keys, error) {
	added := make(store.Keys)

	for len(events) > 0 {
		rows := eventList(events)

		err := tx.Run(ctx, insert, append(slices.Clone(args), rows)...)
		if errorNumber(err) != duplicateKey { // either success, or an error that a retry would not avoid
			for _, e := range events {
				added[e.Key] = err == nil
			}

			return added, err
		}

		known, err := tx.Keys(ctx, findKnown, rows)
		if err != nil {
			return nil, err
		}

		events = withoutKnown(events, known)
	}

	return added, nil
}

func withoutKnown(events []store.Event, known store.Keys) []store.Event {
	return slices.DeleteFunc(slices.Clone(events), func(e store.Event) bool { return known[e.Key] })
}

// stamp returns the transaction's random number, and chooses it on first use. Every claim writes the stamp to the
// column batch, even outside a batch, so that the transaction can recognise its rows.
func stamp(tx *store.Tx) string {
	if tx.Stamp == "" {
		tx.Stamp = strconv.FormatInt(rand.Int64(), 10)
	}

	return tx.Stamp
}

const (
	// Setting p.owner to itself locks the message's row.
	claimOneLeased = `UPDATE {payloads} AS p STRAIGHT_JOIN {ledger} AS l FORCE INDEX (PRIMARY) ON l.key = p.key
		SET l.processed_at = {now}, l.batch = ?, p.owner = p.owner
		WHERE p.key = ? AND p.owner = ? AND p.lease = ? AND l.processed_at IS NULL`
	// An unprocessed event with a stamp may be suspended, see suspend.go. It runs alone.
	neverClaimed    = ` AND l.batch IS NULL`
	lockUnprocessed = `SELECT l.key FROM {owned} STRAIGHT_JOIN {ledger} AS l FORCE INDEX (PRIMARY) ON l.key = p.key
		WHERE l.processed_at IS NULL` + neverClaimed + ` FOR UPDATE`
	claimManyLeased = `{bounded} UPDATE {keys} STRAIGHT_JOIN {ledger} AS l FORCE INDEX (PRIMARY) ON l.key = UNHEX(r.k)
		SET l.processed_at = {now}, l.batch = ?`
)

// ClaimLeased records events as processed if their messages are still leased with these tokens.
func (Engine) ClaimLeased(ctx context.Context, tx *store.Tx, tokens []store.Token) (store.Keys, error) {
	if !tx.Batch {
		t := tokens[0]
		args := []any{stamp(tx), t.Key[:], t.Owner[:], t.Number}

		ok, err := runClaim(ctx, tx, claimOneLeased+neverClaimed, args...)
		if err == nil && !ok {
			if err = checkNotSuspended(ctx, tx, t.Key); err == nil {
				ok, err = runClaim(ctx, tx, claimOneLeased, args...)
			}
		}

		return store.Keys{t.Key: ok}, err
	}

	claimed, err := tx.Keys(ctx, lockUnprocessed, tokenList(tokens))
	if err == nil && len(claimed) > 0 {
		_, err = runClaim(ctx, tx, claimManyLeased, sortedKeyList(claimed), stamp(tx))
	}

	return claimed, err
}

// ClaimOrphan records an unprocessed event as processed if it has no message.
func (Engine) ClaimOrphan(ctx context.Context, tx *store.Tx, key identity.Key) (bool, error) {
	if err := checkNotSuspended(ctx, tx, key); err != nil {
		return false, err
	}

	return runClaim(ctx, tx,
		`UPDATE {ledger} AS l SET l.processed_at = {now}, l.batch = ? WHERE l.key = ? AND l.processed_at IS NULL
		AND (SELECT p.seq FROM {payloads} AS p WHERE p.key = l.key) IS NULL`, stamp(tx), key[:])
}

// Unclaim marks the events with this stamp as unprocessed. Normally the claims were rolled back, and no row has the
// stamp. So Unclaim first looks for the rows without a lock, because an UPDATE would also wait for events that another
// process is handling by now.
func (Engine) Unclaim(ctx context.Context, tx *store.Tx, stamp string, claimed []identity.Key) error {
	found, err := tx.Keys(ctx, `SELECT l.key FROM {keys}
		STRAIGHT_JOIN {ledger} AS l FORCE INDEX (PRIMARY) ON l.key = UNHEX(r.k) WHERE l.batch = ?`,
		keyList(claimed), stamp)
	if err != nil || len(found) == 0 {
		return err
	}

	return tx.Run(ctx, `{bounded} UPDATE {keys}
		STRAIGHT_JOIN {ledger} AS l FORCE INDEX (PRIMARY) ON l.key = UNHEX(r.k)
		SET l.processed_at = NULL WHERE l.batch = ?`,
		sortedKeyList(found), stamp)
}
