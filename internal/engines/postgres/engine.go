// Package postgres keeps the inbox in PostgreSQL. It has all SQL that the inbox sends there.
//
// Statements name the tables by placeholders, and mostly give them the same aliases: l is an event's record in
// {ledger}, p is a stored message in {payloads}, and o is a row of {outputs}.
//
// Queries on stored messages must not depend on the planner's statistics, so they use ANY or scalar subqueries instead
// of joins and EXISTS. TestLookups counts the rows that they read.
//
// Two idioms recur. "(condition) IS TRUE" keeps the planner from looking rows up by that condition. "left(value, 0)"
// evaluates a value for its side effect, and yields an empty text that can be appended to a result.
package postgres

import (
	"context"
	"database/sql"
	"strings"

	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// Engine is PostgreSQL 12 or newer.
type Engine struct{}

var (
	_ store.Engine      = Engine{}
	_ queue.Statements  = Engine{}
	_ store.Partitioner = Engine{}
	_ store.TimePurger  = Engine{}
)

// Name returns "postgres".
func (Engine) Name() string { return "postgres" }

// DefaultSchema returns "public", whatever the search_path says.
func (Engine) DefaultSchema() string { return "public" }

// shorthands are the placeholders that statements may use:
//   - {keys} packs the keys of all rows into one value, because drivers are slow with many rows.
//   - {clock} is the time of the transaction, in microseconds.
//   - {unprocessed}, {is_untimed} and {is_requeued} are conditions, written so that the planner does not scan a whole
//     partial index for them.
//   - {bound} is the seq at which a search for messages with the ordering key of p may start; see package queue.
//   - {owned} is true if a message p matches a lease token in the first three arguments. IS TRUE keeps the second half
//     out of the index scan, which would try all pairs of both lists.
//   - {limit_idle} evaluates to an empty text. As a side effect, it makes the server end the transaction if that is
//     idle for too long. Otherwise a vanished client would keep its locks for hours. An existing limit of the server,
//     the role or the connection is kept.
var shorthands = strings.NewReplacer(
	"{keys}", "string_agg(uuid_send(key), '')",
	"{clock}", "(extract(epoch FROM now()) * 1000000)::bigint",
	"{unprocessed}", "COALESCE(processed_at, 'infinity') = 'infinity'",
	"{is_untimed}", "(key >= '80000000-0000-0000-0000-000000000000') IS TRUE",
	"{is_requeued}", "p.dead_at IS NULL AND p.requeued",
	"{bound}", "CASE WHEN p.requeued THEN 0 ELSE p.seq END",
	"{owned}", `p.key = ANY($1::uuid[]) AND ((p.key, p.owner, p.lease) IN (
			SELECT t.key, t.owner, t.lease
			FROM unnest($1::uuid[], $2::uuid[], $3::bigint[]) AS t (key, owner, lease))) IS TRUE`,
	"{limit_idle}", `left(CASE current_setting('idle_in_transaction_session_timeout')
			WHEN '0' THEN set_config('idle_in_transaction_session_timeout', '{idle_limit}ms', true) ELSE '' END, 0)`,
)

// Fill replaces shorthands and the names of tables.
func (Engine) Fill(t store.Tables, statement string) string {
	return t.Fill(shorthands.Replace(statement))
}

// Prepared returns the statements of handlers and workers.
func (Engine) Prepared() []string {
	return []string{
		claimOne, claimMany, claimOneLeased, claimManyLeased, duplicates, recordWithoutOutputs, recordWithOutputs,
		storeOutputs, deleteMessage, deleteMessages, useIndexesOnce, isCurrent, useIndexes, paused, storeEvents,
		unfinished, storeMessages, fetch, ledgerFields, clock, dueQueues, renew, owned, finish, release, lockOrder,
		makeDue, claimOneUnlessOccupied, claimManyUnlessOccupied,
	}
}

// Supports returns true for the isolation levels of the SQL standard.
func (Engine) Supports(level sql.IsolationLevel) bool { return store.IsStandard(level) }

// OneWriter returns false.
func (Engine) OneWriter() bool { return false }

// useIndexes makes the planner use indexes in the inbox's own transactions. Their statements must not depend on the
// planner's statistics, which are always outdated for a queue. A plan made while the table was empty, or had few
// messages due, would read or sort a whole backlog each time. And if the planner expects one row, it joins by reading a
// whole index. So statements look rows up by = ANY (array) or by a subquery that returns a value. They contain no
// EXISTS, which is a join, and no joins without such a lookup.
const useIndexes = `SELECT set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true),
	set_config('enable_sort', 'off', true), set_config('enable_hashjoin', 'off', true),
	set_config('enable_mergejoin', 'off', true), set_config('jit', 'off', true), {limit_idle}`

// SetUpTx makes the planner use indexes in the inbox's own transactions. If l has the upkeep's timeouts, SetUpTx also
// sets these, and turns off transaction_timeout, which exists since PostgreSQL 17. It then limits the idle time to five
// seconds, because a stalled session would keep the upkeep's lease from other processes.
func (Engine) SetUpTx(ctx context.Context, tx *store.Tx, l *store.Limits) error {
	isHandlerTx := l == nil
	if isHandlerTx {
		return nil
	}

	keepsRoleTimeouts := l.Lock == 0 && l.Statement == 0
	if keepsRoleTimeouts {
		return tx.Run(ctx, useIndexes)
	}

	return tx.Run(ctx, useIndexes+`, set_config('lock_timeout', $1::bigint || 'ms', true),
		set_config('statement_timeout', $2::bigint || 'ms', true),
		set_config('idle_in_transaction_session_timeout', '5s', true),
		(SELECT set_config(name, '0', true) FROM pg_catalog.pg_settings WHERE name = 'transaction_timeout')`,
		l.Lock.Milliseconds(), l.Statement.Milliseconds())
}

// Unlimit turns off the lock, statement and transaction timeouts, as far as the server's version has them.
func (Engine) Unlimit(ctx context.Context, tx *store.Tx) error {
	return tx.Run(ctx, `SELECT set_config(name, '0', true) FROM pg_catalog.pg_settings
		WHERE name IN ('lock_timeout', 'statement_timeout', 'transaction_timeout')`)
}

// SessionSettings compares time zones by their offsets in winter and summer, and search paths by their existing schemas.
// It leaves out an empty path, which the scripts of pg_dump leave behind and no service needs.
func (Engine) SessionSettings() []string {
	return []string{
		`SELECT to_char(timestamptz '2026-01-01Z', 'OF') || to_char(timestamptz '2026-07-01Z', 'OF'),
			CASE WHEN setting <> reset_val THEN 'timezone=' || replace(setting, '+', '%2B') END
		FROM pg_catalog.pg_settings WHERE name = 'TimeZone'`,
		`SELECT schemas, CASE WHEN setting <> reset_val THEN 'search_path=' || schemas END
		FROM pg_catalog.pg_settings, (SELECT string_agg(quote_ident(s), ',') AS schemas FROM unnest(current_schemas(false)) AS s) AS p
		WHERE name = 'search_path'`,
		`SELECT current_user::text, 'role=' || nullif(current_setting('role'), 'none')`,
	}
}
