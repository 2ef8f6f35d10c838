package postgres

import (
	"cmp"
	"context"
	"database/sql"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file has the claims. A claim records an event as processed at the start of its handler's transaction:
//   - Claim and ClaimBatch insert the records of events that come straight from the broker.
//   - ClaimLeased and ClaimOrphan update the records of unprocessed events, with and without a stored message.
//
// To save round trips, the statements also change settings as a side effect. {limit_idle}, restoreLockWait and
// restorePlanner do that, and evaluate to an empty text, which is appended to some other value. A batch's claim returns
// one row with three columns: the claimed keys, the stamp and the new lock timeout; see runBatchClaim.

const (
	// claimOne is the one statement that a new event costs. If the row exists but is not committed yet, it waits; if it
	// is committed, it does nothing, and no transaction id is assigned.
	claimOne = `INSERT INTO {ledger} (key, consumer, source, event_id, event_type, fingerprint, processed_at)
		VALUES ($1, $2, $3, $4, $5::text || {limit_idle}, $6, now()) ON CONFLICT (key) DO NOTHING`

	// limitLockWait is a pair of CTEs that limits an INSERT's wait for locks to a second. After a timeout, the caller
	// writes the events one by one, so that an event that is being processed elsewhere does not delay the rest. The
	// INSERT selects from the CTE limited, so the limit is set before any row is written. restoreLockWait restores the
	// previous limit.
	limitLockWait = `before AS MATERIALIZED (
			SELECT current_setting('lock_timeout') AS setting
		), limited AS MATERIALIZED (
			SELECT setting, set_config('lock_timeout', '1s', true), {limit_idle} FROM before
		)`
	restoreLockWait = `COALESCE(left(set_config('lock_timeout', (SELECT setting FROM limited), true), 0), '')`

	claimMany = `WITH ` + limitLockWait + `, requested (lock_timeout) AS (SELECT $7::integer), claimed AS (
			INSERT INTO {ledger} (key, consumer, source, event_id, event_type, fingerprint, processed_at)
			SELECT e.key, e.consumer, e.source, e.id, e.type, e.fingerprint, now()
			FROM unnest($1::uuid[], $2::text[], $3::text[], $4::text[], $5::text[], $6::int[])
				AS e (key, consumer, source, id, type, fingerprint)
			WHERE (SELECT setting FROM limited) IS NOT NULL
			ON CONFLICT (key) DO NOTHING RETURNING key
		)
		SELECT {keys}, ` + claimStamp + ` || ` + restoreLockWait + `, ` + setLockTimeout + ` FROM claimed`

	// claimStamp is the stamp by which the transaction recognises its rows. It is the transaction's id, or empty if the
	// statement has claimed nothing. The rows that the transaction wrote have the id in xmin, cut to 32 bits.
	claimStamp = `CASE WHEN count(*) > 0 THEN txid_current()::text ELSE '' END`
)

// Claim records an event as processed, unless it is on record or its ordering key is occupied (see occupied.go).
func (Engine) Claim(ctx context.Context, tx *store.Tx, e store.Event) (bool, error) {
	statement := claimOne
	args := []any{
		e.Key.String(), identity.Printable(e.Consumer), identity.Printable(e.Source), identity.Printable(e.ID),
		identity.Printable(e.Type), int64(e.Fingerprint),
	}

	if e.HasOrderingKey() {
		statement = claimOneUnlessOccupied
		args = append(args, int64(e.UnlessOccupied))
	}

	n, err := execClaim(ctx, tx, statement, args...)

	return n == 1, err
}

// ClaimBatch records events as processed, except those that are on record or whose ordering keys are held.
func (Engine) ClaimBatch(ctx context.Context, tx *store.Tx, events []store.Event) (store.Keys, error) {
	if slices.ContainsFunc(events, store.Event.HasOrderingKey) {
		return runBatchClaim(ctx, tx, claimManyUnlessOccupied, columnArrays(events, 7, columnsWithOrderingKey))
	}

	return runBatchClaim(ctx, tx, claimMany, columnArrays(events, 6, eventColumns))
}

// runBatchClaim runs a statement that returns the claimed keys, the stamp and the lock timeout that now applies. It
// passes tx.LockTimeout as the last argument (see setLockTimeout), and updates tx.Stamp and tx.LockTimeout.
func runBatchClaim(ctx context.Context, tx *store.Tx, statement string, args []any) (claimed store.Keys, err error) {
	err = tx.Each(ctx, func(rows *sql.Rows) (err error) {
		var (
			keys           []byte
			stamp, timeout string
		)

		err = rows.Scan(&keys, &stamp, &timeout)
		if err != nil {
			return err
		}

		tx.Stamp = cmp.Or(stamp, tx.Stamp)
		tx.LockTimeout, err = time.ParseDuration(timeout)
		if err != nil {
			return err
		}

		claimed = make(store.Keys, len(keys)/len(identity.Key{}))

		return claimed.Add(keys)
	}, statement, append(args, tx.LockTimeout.Milliseconds())...)

	return claimed, err
}

const (
	claimOneLeased = `WITH owned AS MATERIALIZED (
			SELECT key FROM {payloads} WHERE key = $1 AND owner = $2 AND lease = $3 FOR UPDATE
		)
		UPDATE {ledger} SET processed_at = now()
		WHERE key = (SELECT key FROM owned) AND key = $1 AND {unprocessed} AND {limit_idle} = ''`

	claimManyLeased = `WITH requested (lock_timeout) AS (SELECT $4::integer), owned AS MATERIALIZED (
			SELECT p.key FROM {payloads} AS p WHERE {owned} ORDER BY p.key FOR UPDATE
		), processed AS (
			UPDATE {ledger} SET processed_at = now()
			WHERE key = ANY($1::uuid[]) AND (key IN (SELECT key FROM owned)) IS TRUE AND {unprocessed} RETURNING key
		)
		SELECT {keys}, ` + claimStamp + ` || ` + restorePlanner + ` || {limit_idle}, ` +
		setLockTimeout + ` FROM processed`

	// useIndexesOnce changes the planner's settings for the next statement in a handler's transaction. It forces
	// indexes, because a plan made for a small table could scan a large table. It also forces a custom plan, because a
	// generic plan locks all partitions until the transaction ends. The next statement must include restorePlanner, so
	// that the handler's own statements are planned as usual.
	useIndexesOnce = `SELECT set_config('watermill_inbox.enable_seqscan', current_setting('enable_seqscan'), true),
		set_config('enable_seqscan', 'off', true),
		set_config('watermill_inbox.plan_cache_mode', current_setting('plan_cache_mode'), true),
		set_config('plan_cache_mode', 'force_custom_plan', true)`
	restorePlanner = `left(set_config('enable_seqscan', current_setting('watermill_inbox.enable_seqscan'), true)
		|| set_config('plan_cache_mode', current_setting('watermill_inbox.plan_cache_mode'), true), 0)`
)

// ClaimLeased records events as processed if their messages are still leased with these tokens.
func (Engine) ClaimLeased(ctx context.Context, tx *store.Tx, tokens []store.Token) (store.Keys, error) {
	if !tx.Batch {
		t := tokens[0]
		n, err := tx.Exec(ctx, claimOneLeased, t.Key.String(), t.Owner.String(), t.Number)

		return store.Keys{t.Key: n == 1}, err
	}

	if err := tx.Run(ctx, useIndexesOnce); err != nil {
		return nil, err
	}

	return runBatchClaim(ctx, tx, claimManyLeased, tokenList(tokens))
}

// ClaimOrphan records an unprocessed event as processed if it has no message.
func (Engine) ClaimOrphan(ctx context.Context, tx *store.Tx, key identity.Key) (bool, error) {
	n, err := tx.Exec(ctx, `UPDATE {ledger} SET processed_at = now() WHERE key = $1 AND {unprocessed}
		AND NOT EXISTS (SELECT FROM {payloads} WHERE key = $1)`, key.String())

	return n == 1, err
}

// isCurrent is true if the current transaction has an id, which a claim gives it, and if that id is the stamp in $1.
// The empty stamp matches any id.
const isCurrent = `SELECT COALESCE($1::text IN ('', txid_current_if_assigned()::text)
	AND txid_current_if_assigned() IS NOT NULL, false)`

// IsOpen reports whether the transaction is still open. It reads the status that the server has sent with its last
// answer. That status cannot tell the claim's transaction from a new one. So IsOpen also asks the server if thorough is
// set, or if the driver does not have the status.
func (Engine) IsOpen(ctx context.Context, tx *store.Tx, _ identity.Key, thorough bool) (bool, error) {
	status, err := readStatus(tx)
	if err != nil || status == idle {
		return false, err
	}

	if status != unknownStatus && !thorough {
		return true, nil
	}

	return store.Get[bool](ctx, tx, isCurrent, tx.Stamp)
}

// Unclaim marks the events that a transaction claimed as unprocessed. It recognises their rows by xmin, which is the
// transaction's id modulo 2^32.
func (Engine) Unclaim(ctx context.Context, tx *store.Tx, stamp string, claimed []identity.Key) error {
	return tx.Run(ctx, `UPDATE {ledger} SET processed_at = NULL
		WHERE key = ANY($1::uuid[]) AND xmin::text = ($2::text::bigint % 4294967296)::text`, keyList(claimed), stamp)
}
