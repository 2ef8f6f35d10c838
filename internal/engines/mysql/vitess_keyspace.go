package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/store"
)

// keyspace describes the Vitess keyspace (a logical database) that has the inbox's tables. inspectKeyspace reads the
// description, and check refuses a setup in which a claim and its effect could commit separately. vtgate, the proxy of
// Vitess, answers the statements in this file without asking a shard.
type keyspace struct {
	name            string
	target          string // the database in the DSN, such as "shop" or "shop@primary"
	transactionMode string
	sharded         bool
	vindex          string // the vindex on shard_key that all the inbox's tables share, or ""
	readAt          time.Time
	isolation       atomic.Pointer[string] // the sessions' default level; nil until it has been read from a shard

	appliesSettings  atomic.Bool // SetUpTx has seen that vtgate applies isolation levels
	firstShardFailed atomic.Bool // avoidReservation has failed on the keyspace's first shard
}

// keyspaceTTL is how long a description is cached, and so how long it takes to notice a change of the VSchema, which is
// Vitess's configuration of sharding.
const keyspaceTTL = 5 * time.Second

// The values of the argument hasShardKey.
const (
	shardedTables = true  // the tables of [Sharded]
	plainTables   = false // the tables of [Engine]
)

// checkedKeyspace returns the keyspace, or an error if its setup is unsafe. It returns nil if the server is not Vitess.
func checkedKeyspace(ctx context.Context, conn store.Connection, hasShardKey bool) (*keyspace, error) {
	found, err := inspectServer(ctx, conn)
	if err != nil || found.keyspace == nil {
		return nil, err
	}

	if err := found.keyspace.check(conn.Tables, hasShardKey); err != nil {
		return nil, err
	}

	return found.keyspace, nil
}

// check fails unless a claim and its effect are certain to commit together.
func (k *keyspace) check(t store.Tables, hasShardKey bool) error {
	switch {
	case k.sharded && !hasShardKey:
		return unsafeSetup(
			"the Vitess keyspace %q is sharded, so a claim and its effect could commit on different shards: "+
				"use inbox.WithShardKey, or --shard-key with inbox migrate", k.name)
	case hasShardKey && (k.name == "" || strings.TrimSuffix(k.target, "@primary") != k.name):
		return unsafeSetup("the database in the DSN is %q, but WithShardKey needs the keyspace of the inbox's tables",
			k.target)
	case k.sharded && k.transactionMode != "single":
		return unsafeSetup("transaction_mode is %q, so a transaction could commit on only some of its shards: "+
			"start vtgate with --transaction-mode=single, or add transaction_mode=single to the DSN", k.transactionMode)
	case k.sharded && k.vindex == "":
		return unsafeSetup(
			"the VSchema of keyspace %q must give the tables %s one and the same vindex, on the column shard_key: "+
				"add the output of inbox schema --shard-key", k.name, strings.Join(t.All(), ", "))
	default:
		return nil
	}
}

func unsafeSetup(format string, args ...any) error {
	return fmt.Errorf("%w: %s (see %smysql.md#vitess)", store.ErrUnsafeSetup, fmt.Sprintf(format, args...), advice.ManualURL)
}

func inspectKeyspace(ctx context.Context, conn store.Connection) (*keyspace, error) {
	session, err := queryTexts(ctx, conn, `SELECT DATABASE(), @@transaction_mode`)
	if err != nil {
		return nil, err
	}

	k := &keyspace{target: session[0][0], transactionMode: strings.ToLower(session[0][1]), readAt: time.Now()}
	if strings.ContainsAny(k.target, ":[/") {
		return nil, unsafeSetup(
			"the database in the DSN is %q, so resharding would separate events from their records: "+
				"name the keyspace without a shard, and use inbox.WithShardKey", k.target)
	}

	connected, _, _ := strings.Cut(k.target, "@")
	k.name = cmp.Or(conn.Tables.Ledger.Schema, connected)

	all, err := queryTexts(ctx, conn, `SHOW VSCHEMA KEYSPACES`)
	if err != nil {
		return nil, err
	}

	// If the DSN names no keyspace, the tables may be in any keyspace.
	k.sharded = slices.ContainsFunc(all, func(row []string) bool {
		const nameAt, shardedAt = 0, 1

		return (row[nameAt] == k.name || k.name == "") && row[shardedAt] == "true"
	})
	if k.sharded && k.name != "" {
		k.vindex, err = findVindex(ctx, conn, k.name)
	}

	return k, err
}

// findVindex returns the vindex (the function that maps a value to its shard) on the column shard_key. It returns ""
// unless that is the only vindex of each of the inbox's tables, and the same for all of them.
func findVindex(ctx context.Context, conn store.Connection, keyspace string) (vindex string, err error) {
	for _, table := range conn.Tables.All() {
		rows, err := queryTexts(ctx, conn, `SHOW VSCHEMA VINDEXES ON `+quote(keyspace)+`.`+quote(table))
		if err != nil && !isAbsent(err) {
			return "", err
		}

		const columnsAt, nameAt = 0, 1

		if len(rows) != 1 || rows[0][columnsAt] != "shard_key" {
			return "", nil
		}

		name := rows[0][nameAt]
		if vindex != "" && name != vindex { // an earlier table has another vindex
			return "", nil
		}

		vindex = name
	}

	return vindex, nil
}

// queryTexts returns all rows of a query. NULL is "".
func queryTexts(ctx context.Context, conn store.Connection, query string, args ...any) (texts [][]string, err error) {
	rows, err := conn.Conn.QueryxContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()

	for rows.Next() {
		values, err := rows.SliceScan()
		if err != nil {
			return nil, err
		}

		row := make([]string, len(values))

		for i, value := range values {
			var text sql.NullString
			if err := text.Scan(value); err != nil {
				return nil, err
			}

			row[i] = text.String
		}

		texts = append(texts, row)
	}

	return texts, rows.Err()
}

func quote(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }
