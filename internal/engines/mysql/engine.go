// Package mysql keeps the inbox in MariaDB, MySQL or Vitess. It has all SQL that the inbox sends there.
//
// Statements name the tables by placeholders, and mostly give them the same aliases: l is an event's record in
// {ledger}, p is a stored message in {payloads}, and o is a row of {outputs}. A list argument becomes a table r; see
// shorthands.
//
// A statement in a handler's transaction needs a counterpart in sharded.go, which names the shard key so that vtgate,
// the proxy of Vitess, can route it. Such a routed statement may name a new column only in an INSERT's column list,
// because vtgate's copy of the schema lags.
//
// Errors, not row counts, decide a claim, because the counts depend on the driver's settings.
package mysql

import (
	"context"
	"database/sql"
	"regexp"
	"strings"

	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// Engine is MariaDB 10.6 or newer, or MySQL 8.0.19 or newer.
type Engine struct{}

var (
	_ store.Engine     = Engine{}
	_ queue.Statements = Engine{}
	_ store.Proxied    = Engine{}
)

// Name returns "mysql".
func (Engine) Name() string { return "mysql" }

// DefaultSchema returns "", for the database that the connection uses.
func (Engine) DefaultSchema() string { return "" }

// shorthands are the placeholders that statements may use:
//   - {now} is the time of the statement, in UTC whatever the session's time zone is.
//   - {keys}, {numbers} and {events} turn an argument that is a JSON array (see list) into a table r.
//   - {rows} and {owned} join such a list, of row ids or of lease tokens, with the stored messages p.
//   - {bounded} begins an UPDATE or DELETE whose rows a list or a false condition bounds. With sql_safe_updates,
//     MariaDB would refuse it as a scan of a whole table. Only MariaDB reads the comment, which changes no query plan.
//   - [[...]] encloses a part that only [Sharded] keeps.
//
// STRAIGHT_JOIN reads the list first, in its order. Without it, the optimizer may scan a whole table. EXISTS has the
// same risk, so statements use scalar subqueries instead.
//
// A join with a list also needs FORCE INDEX. The optimizer scans a table that is small, or was small when its rows were
// last counted. The statement would then wait for every event that is being handled.
var shorthands = strings.NewReplacer(
	"{now}", "UTC_TIMESTAMP(6)",
	"{bounded}", "/*M! SET STATEMENT sql_safe_updates = 0 FOR */",
	"{keys}", listTable(`k CHAR(32) PATH '$[0]'`),
	"{numbers}", listTable(`n BIGINT PATH '$[0]'`),
	"{rows}", listTable(`n BIGINT PATH '$[0]'[[, k CHAR(32) PATH '$[1]']]`)+`
		STRAIGHT_JOIN {payloads} AS p FORCE INDEX (PRIMARY) ON p.seq = r.n[[ AND p.key = UNHEX(r.k)]]`,
	"{events}", listTable(`k CHAR(32) PATH '$[0]',
		consumer VARCHAR(255) CHARACTER SET utf8mb4 PATH '$[1]', source VARCHAR(255) CHARACTER SET utf8mb4 PATH '$[2]',
		id VARCHAR(255) CHARACTER SET utf8mb4 PATH '$[3]', type VARCHAR(255) CHARACTER SET utf8mb4 PATH '$[4]',
		fingerprint INT PATH '$[5]'[[, shard_key VARCHAR(510) PATH '$[6]']]`),
	"{owned}",
	listTable(`k CHAR(32) PATH '$[0]', o CHAR(32) PATH '$[1]', n BIGINT PATH '$[2]', outcome VARCHAR(20) PATH '$[3]',
		delay BIGINT PATH '$[4]', error VARCHAR(2000) CHARACTER SET utf8mb4 PATH '$[5]',
		planned VARCHAR(5) PATH '$[6]'`)+`
		STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key)
			ON p.key = UNHEX(r.k) AND p.owner = UNHEX(r.o) AND p.lease = r.n`,
)

// listTable returns the table r of a list argument. MySQL refuses a locking read that names JSON_TABLE directly (error
// 3569), but accepts a derived table, which the optimizer then merges. A column of free text needs a character set: on
// MariaDB its default is the database's, which may be latin1.
func listTable(columns string) string {
	return `(SELECT * FROM JSON_TABLE(?, '$[*]' COLUMNS (` + columns + `)) AS j) AS r`
}

// Fill replaces shorthands and the names of tables. It also turns double quotes into backticks, which every sql_mode
// understands. So statements put reserved words in double quotes, and must put strings in single quotes.
func (Engine) Fill(t store.Tables, statement string) string {
	return fill(t, statement, dropShardedParts)
}

// shardedPart matches a part of a statement that only [Sharded] keeps, such as [[, shard_key]].
var shardedPart = regexp.MustCompile(`\[\[(.*?)\]\]`)

// The templates with which fill replaces each match of shardedPart.
const (
	dropShardedParts = ""
	keepShardedParts = "$1"
)

func fill(t store.Tables, statement, shardedPartTemplate string) string {
	statement = shardedPart.ReplaceAllString(shorthands.Replace(statement), shardedPartTemplate)

	return strings.ReplaceAll(t.Fill(statement), `"`, "`")
}

// Prepared returns the statements of handlers and workers.
func (Engine) Prepared() []string {
	return []string{
		claimOne, claimMany, claimOneLeased, claimManyLeased, lockUnprocessed, duplicates, recordWithoutOutputs,
		recordWithOutputs, storeOutputs, deleteMessages, onRecord, storeEvents, unfinished, storeMessages, findDue,
		lockDue, leaseFetched, paused, dueQueues, lockOwnedUnlessBusy, renew, owned, recordFinished, deletePublished,
		release, lockOrder, serverRun, hasDue, makeDue, lastSeq, clock, stampOf,
	}
}

// Supports returns true for the isolation levels of the SQL standard.
func (Engine) Supports(level sql.IsolationLevel) bool { return store.IsStandard(level) }

// OneWriter returns false.
func (Engine) OneWriter() bool { return false }

// Unlimit does nothing. Limits for statements are rare, and belong to the connection.
func (Engine) Unlimit(context.Context, *store.Tx) error { return nil }
