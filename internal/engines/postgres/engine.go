// Package postgres keeps the inbox in PostgreSQL. It has all SQL that the inbox sends there.
//
// Queries on stored messages must not depend on the planner's statistics, so they use ANY or scalar subqueries instead
// of joins and EXISTS. TestLookups counts the rows that they read.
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
)

// Name returns "postgres".
func (Engine) Name() string { return "postgres" }

// DefaultSchema returns "public", whatever the search_path says.
func (Engine) DefaultSchema() string { return "public" }

// shorthands expand to:
//   - keys returned in one value, because drivers are slow with many rows;
//   - the time of the transaction, in microseconds;
//   - conditions, written such that the planner does not read the whole of a partial index for them;
//   - the seq of a message p from which on others of its ordering key may be looked for, see bounds in package store;
//   - a condition on messages p: they are in the list of tokens that is the first three arguments. The IS TRUE keeps the
//     second half out of the index scan, which would try all pairs of both lists;
//   - an empty text, which makes the server end the transaction when it is idle for too long. The host of its client may be
//     gone, which the server does not notice for hours, and others wait for the locks. A limit that the server, the role or
//     the connection already has remains.
var shorthands = strings.NewReplacer(
	"{keys}", "string_agg(uuid_send(key), '')",
	"{clock}", "(extract(epoch FROM now()) * 1000000)::bigint",
	"{unprocessed}", "COALESCE(processed_at, 'infinity') = 'infinity'",
	"{is_untimed}", "(key >= '80000000-0000-0000-0000-000000000000') IS TRUE",
	"{is_requeued}", "p.dead_at IS NULL AND p.requeued",
	"{bound}", "CASE WHEN p.requeued THEN 0 ELSE p.seq END",
	"{owned}", `p.key = ANY($1::uuid[]) AND ((p.key, p.owner, p.lease) IN (
			SELECT t.key, t.owner, t.lease FROM unnest($1::uuid[], $2::uuid[], $3::bigint[]) AS t (key, owner, lease))) IS TRUE`,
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
		claimOne, claimMany, claimOneLeased, claimManyLeased, duplicates, known, record, storeOutputs, deleteMessage, deleteMessages,
		useIndexesOnce, isCurrent, useIndexes, paused, storeEvents, unfinished, storeMessages, fetch, finished, clock, due, renew, owned, finish, release,
		lockOrder, makeDue, claimOneUnlessHeld, claimManyUnlessHeld,
	}
}

// Supports returns true for the isolation levels of the SQL standard.
func (Engine) Supports(level sql.IsolationLevel) bool { return store.IsStandard(level) }

// OneWriter returns false.
func (Engine) OneWriter() bool { return false }

// useIndexes is for the inbox's own transactions. Their statements must not depend on the planner's statistics, which
// are always outdated for a queue. A plan made while the table was empty, or had few messages due, would read or sort a
// whole backlog each time. And if the planner expects one row, it joins by reading a whole index. So statements look
// rows up by = ANY (array) or by a subquery that returns a value. They contain no EXISTS, which is a join, and no joins
// without such a lookup.
const useIndexes = `SELECT set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true),
	set_config('enable_sort', 'off', true), set_config('enable_hashjoin', 'off', true),
	set_config('enable_mergejoin', 'off', true), set_config('jit', 'off', true), {limit_idle}`

// SetUpTx has the planner use indexes, and sets limits for the upkeep. Its sessions may not stand still either, because
// they keep the lease from others. PostgreSQL has a limit for whole transactions since version 17.
func (Engine) SetUpTx(ctx context.Context, tx *store.Tx, l *store.Limits) error {
	if l == nil {
		return nil
	}

	if l.Lock == 0 && l.Statement == 0 {
		return tx.Run(ctx, useIndexes)
	}

	return tx.Run(ctx, useIndexes+`, set_config('lock_timeout', $1::bigint || 'ms', true),
		set_config('statement_timeout', $2::bigint || 'ms', true), set_config('idle_in_transaction_session_timeout', '5s', true),
		(SELECT set_config(name, '0', true) FROM pg_catalog.pg_settings WHERE name = 'transaction_timeout')`,
		l.Lock.Milliseconds(), l.Statement.Milliseconds())
}

// Unlimit sets those limits that the server knows.
func (Engine) Unlimit(ctx context.Context, tx *store.Tx) error {
	return tx.Run(ctx, `SELECT set_config(name, '0', true) FROM pg_catalog.pg_settings
		WHERE name IN ('lock_timeout', 'statement_timeout', 'transaction_timeout')`)
}

// escaped is for a value between double quotes, https://www.postgresql.org/docs/current/arrays.html#ARRAYS-IO
var escaped = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// columnArrays returns an array literal for each column of a list of rows. Drivers differ in how they send arrays, but not
// text.
func columnArrays[T any](rows []T, columns int, row func(T) []string) []any {
	literals := make([]strings.Builder, columns)

	for n, r := range rows {
		for i, value := range row(r) {
			separator := `","`
			if n == 0 {
				const longestGuess, punctuation = 64, 4

				separator = `{"`
				literals[i].Grow(len(rows) * (min(len(value), longestGuess) + punctuation))
			}

			_, _ = literals[i].WriteString(separator)
			_, _ = literals[i].WriteString(escaped.Replace(value))
		}
	}

	args := make([]any, columns)
	for i := range literals {
		args[i] = "{}"
		if len(rows) > 0 {
			_, _ = literals[i].WriteString(`"}`)
			args[i] = literals[i].String()
		}
	}

	return args
}
