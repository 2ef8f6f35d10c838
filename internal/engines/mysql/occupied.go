package mysql

import (
	"fmt"
	"strings"

	"github.com/watermill-inbox/inbox/internal/store"
)

// An ordering key is occupied while it has a stored message that is not a dead letter, or a dead letter that blocks the
// key. A new message of an occupied key must not be claimed, because it would overtake the stored messages.

// The test for an occupied key reads the stored messages, which a handler's transaction must not do. In an INSERT, the
// read would lock a gap of the index until the handler returns, and no failed message could be stored meanwhile. A
// SELECT would fix the handler's snapshot too early. So this file offers two other ways:
//   - ClaimUnlessOccupied, on MariaDB only, tests the key and claims the event in one statement.
//   - OccupiedQuery only tests keys, and is sent separately from the claim.

var _ store.LockingClaimer = Engine{}

// These fragments find the two kinds of messages that hold an ordering key. The caller appends the key.
const (
	unfinishedOf = `FROM {payloads} AS p FORCE INDEX (key_order) WHERE p.dead_at IS NULL AND p.ordering_key = `
	blockingOf   = `FROM {payloads} AS p FORCE INDEX (blocking) WHERE ` + isBlocking + ` AND p.ordering_key = `
)

// isOccupied returns an SQL condition that is true if the ordering key is occupied.
func isOccupied(key string) string {
	return `COALESCE((SELECT true ` + unfinishedOf + key + ` LIMIT 1), (SELECT true ` + blockingOf + key +
		` LIMIT 1), false)`
}

// claimOneUnlessOccupied is a compound statement of MariaDB, and takes one round trip:
//
//  1. It looks for messages that hold the key, while the transaction is still empty.
//  2. ROLLBACK AND CHAIN replaces the transaction by a new transaction with the same isolation level, which has neither
//     a snapshot nor locks.
//  3. If the key is occupied, the statement fails like a duplicate. Otherwise it claims the event.
//
// The lookups use MIN, although only whether the result is NULL matters. The server answers MIN from the index without
// making a plan, which halves the cost of the test. For that, each MIN names the column that follows the compared
// columns in its index.
const claimOneUnlessOccupied = `BEGIN NOT ATOMIC
		DECLARE inbox_unfinished, inbox_blocking BIGINT;
		SELECT MIN(p.requeued) INTO inbox_unfinished ` + unfinishedOf + `?;
		SELECT MIN(p.ordering_key) INTO inbox_blocking ` + blockingOf + `?;
		ROLLBACK AND CHAIN NO RELEASE;
		IF inbox_unfinished IS NOT NULL OR inbox_blocking IS NOT NULL THEN
			SIGNAL SQLSTATE '23000' SET MYSQL_ERRNO = 1062, MESSAGE_TEXT = 'the ordering key is held';
		END IF;
		` + claimOne + `;
	END`

// ClaimUnlessOccupied returns "" for MySQL and Vitess, which have no compound statements outside stored programs.
func (Engine) ClaimUnlessOccupied(conn store.Connection) string {
	if found, _ := conn.Server.Load().(server); found.hasCompounds {
		return claimOneUnlessOccupied
	}

	return ""
}

// OccupiedQuery returns a statement that finds the occupied keys. The statement for a single key has no JSON_TABLE, so
// that vtgate, the proxy of Vitess, can plan it.
func (Engine) OccupiedQuery(order []store.OrderingKey, shardKey store.ShardKey) (string, error) {
	keys := store.JoinOrderingKeys(order)
	if len(order) > 1 {
		return `SELECT r.n FROM JSON_TABLE('[` + keys + `]', '$[*]' COLUMNS (n BIGINT PATH '$')) AS r WHERE ` +
			isOccupied(`r.n`), nil
	}

	keyAndRoute := keys

	if shardKey != nil {
		route, err := inlineArguments(` AND p.shard_key = ?`, withShardKey(shardKey))
		if err != nil {
			return "", fmt.Errorf("shard key: %w", err)
		}

		keyAndRoute += route
	}

	return strings.Join([]string{
		`(SELECT p.ordering_key ` + unfinishedOf + keyAndRoute + ` LIMIT 1)`,
		`(SELECT p.ordering_key ` + blockingOf + keyAndRoute + ` LIMIT 1)`,
	}, ` UNION ALL `), nil
}
