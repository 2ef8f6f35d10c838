package mysql

import (
	"context"
	"database/sql"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// Sharded is the engine for tables with the column shard_key. It has two kinds of transactions:
//   - A pinned transaction is bound to one shard, and mostly runs the statements of [Engine]. The exceptions are Fetch,
//     LatestKeys, LockOrder and KeepStep in this file.
//   - A routed transaction has one event, and its statements name that event's shard key, so that vtgate, the proxy of
//     Vitess, can plan them and find the shard. Most of these statements are in this file.
//
// A method in this file tests isRouted if both kinds of transactions call it. Some methods of [Engine], such as Claim,
// serve a routed transaction as they are: their statements name the shard key inside [[...]], and routedArgs supplies
// it.
type Sharded struct {
	Engine

	TextKeys bool // shard keys are strings instead of int64
}

var (
	_ store.Engine     = Sharded{}
	_ queue.Statements = Sharded{}
	_ store.Sharder    = Sharded{}
)

// MaxShardKeyBytes is the size of the column for text keys.
const MaxShardKeyBytes = 255

// HomeKey returns the shard key of the rows that belong to no event. It is zero, which is the column's default in the
// tables for the upkeep and the migrations.
func (e Sharded) HomeKey() store.ShardKey {
	if e.TextKeys {
		return "0"
	}

	return int64(0)
}

// Fill keeps the parts of a statement that are for sharded tables.
func (Sharded) Fill(t store.Tables, statement string) string {
	return fill(t, statement, keepShardedParts)
}

// isRouted reports whether tx is a routed transaction; see [Sharded].
func isRouted(tx *store.Tx) bool { return tx.ShardKey != nil }

// routedArgs appends the shard key, if the transaction has one, to the arguments of a statement.
func routedArgs(tx *store.Tx, args ...any) []any { return withShardKey(tx.ShardKey, args...) }

func withShardKey(shardKey store.ShardKey, args ...any) []any {
	switch key := shardKey.(type) {
	case nil:
		return args
	case string:
		return append(args, []byte(key))
	default:
		return append(args, key)
	}
}

const (
	routedOwned = `SELECT "key" FROM {payloads} WHERE "key" = ? AND owner = ? AND lease = ? AND shard_key = ?`
	routedLock  = routedOwned + ` FOR UPDATE`
	routedClaim = `UPDATE {ledger} SET processed_at = {now}, batch = ?
		WHERE "key" = ? AND processed_at IS NULL AND shard_key = ?`
	routedDelete = `DELETE FROM {payloads} WHERE "key" = ? AND shard_key = ?`
	routedKnown  = recordWithoutOutputs + ` AND l.shard_key = ?`
	routedRecord = `SELECT l.processed_at IS NOT NULL, COALESCE(l.fingerprint, 0), o.messages
		FROM {ledger} AS l LEFT JOIN {outputs} AS o ON o.key = l.key AND o.shard_key = l.shard_key
		WHERE l.key = ? AND l.shard_key = ?`
	// routedOutputs names the columns of migration 9 only in its column list. In an expression, vtgate would refuse
	// them until it has noticed the migration.
	routedOutputs = `INSERT INTO {outputs} ("key", messages, stamp, waits_since, shard_key) VALUES (?, ?, ?, ` +
		nowIfWaiting + `, ?)`
)

// Prepared returns the frequent writes of routed transactions. Their queries must not be prepared; inlineArguments says
// why.
func (Sharded) Prepared() []string {
	return []string{claimOne, routedClaim, routedDelete, routedOutputs}
}

// ClaimLeased locks the message, and then records its event as processed.
func (Sharded) ClaimLeased(ctx context.Context, tx *store.Tx, tokens []store.Token) (store.Keys, error) {
	t := tokens[0]

	claimed, err := tx.Keys(ctx, routedLock, routedArgs(tx, t.Key[:], t.Owner[:], t.Number)...)
	if err == nil && claimed[t.Key] {
		claimed[t.Key], err = runClaim(ctx, tx, routedClaim, routedArgs(tx, stamp(tx), t.Key[:])...)
	}

	return claimed, err
}

// ClaimOrphan records an unprocessed event as processed if it has no message. If a message is stored meanwhile, its
// worker finds the event processed.
func (Sharded) ClaimOrphan(ctx context.Context, tx *store.Tx, key identity.Key) (bool, error) {
	stored, err := tx.Keys(ctx, `SELECT "key" FROM {payloads} WHERE "key" = ? AND shard_key = ?`,
		routedArgs(tx, key[:])...)
	if err != nil || stored[key] {
		return false, err
	}

	return runClaim(ctx, tx, routedClaim, routedArgs(tx, stamp(tx), key[:])...)
}

// Unclaim marks the event of a routed transaction as unprocessed if it has this stamp.
func (Sharded) Unclaim(ctx context.Context, tx *store.Tx, stamp string, claimed []identity.Key) error {
	return tx.Run(ctx, `UPDATE {ledger} SET processed_at = NULL WHERE batch = ? AND "key" = ? AND shard_key = ?`,
		routedArgs(tx, stamp, claimed[0][:])...)
}

// Owned returns the keys of messages that are leased with these tokens.
func (e Sharded) Owned(ctx context.Context, tx *store.Tx, tokens []store.Token) (store.Keys, error) {
	if !isRouted(tx) {
		return e.Engine.Owned(ctx, tx, tokens)
	}

	return tx.Keys(ctx, routedOwned, routedArgs(tx, tokens[0].Key[:], tokens[0].Owner[:], tokens[0].Number)...)
}

// Record returns the record of an event.
func (e Sharded) Record(ctx context.Context, tx *store.Tx, key identity.Key, outputs bool) (store.Record, error) {
	switch {
	case !isRouted(tx):
		return e.Engine.Record(ctx, tx, key, outputs)
	case outputs:
		return tx.Record(ctx, routedRecord, routedArgs(tx, key[:])...)
	default:
		return tx.Record(ctx, routedKnown, routedArgs(tx, key[:])...)
	}
}

// StoreOutputs stores an event's outputs. In a routed transaction it does not check that the event is on record,
// because IsOpen checks the claim.
func (e Sharded) StoreOutputs(ctx context.Context, tx *store.Tx, key identity.Key, o store.Outputs) (bool, error) {
	if !isRouted(tx) {
		return e.Engine.StoreOutputs(ctx, tx, key, o)
	}

	if err := e.checkSize(ctx, tx, o.Encoded); err != nil {
		return false, err
	}

	args := routedArgs(tx, key[:], o.Encoded, o.Stamp, o.Waits)

	err := tx.Run(ctx, routedOutputs, args...)
	if errorNumber(err) == duplicateKey { // Vitess has no REPLACE for sharded tables
		err = tx.Run(ctx, `DELETE FROM {outputs} WHERE "key" = ? AND shard_key = ?`, routedArgs(tx, key[:])...)
		if err == nil {
			err = tx.Run(ctx, routedOutputs, args...)
		}
	}

	return err == nil, err
}

// DeleteMessages deletes the message of a routed transaction.
func (Sharded) DeleteMessages(ctx context.Context, tx *store.Tx, keys []identity.Key) error {
	return tx.Run(ctx, routedDelete, routedArgs(tx, keys[0][:])...)
}

// Steps returns the results of an event's steps.
func (e Sharded) Steps(ctx context.Context, tx *store.Tx, key identity.Key) ([]store.Step, error) {
	if !isRouted(tx) {
		return e.Engine.Steps(ctx, tx, key)
	}

	return store.Rows(ctx, tx, store.ScanStep,
		`SELECT step, result FROM {steps} WHERE "key" = ? AND shard_key = ? ORDER BY made_at`,
		routedArgs(tx, key[:])...)
}

// Step returns the event's step of that name, or nil.
func (e Sharded) Step(ctx context.Context, tx *store.Tx, key identity.Key, name string) (*store.Step, error) {
	if !isRouted(tx) {
		return e.Engine.Step(ctx, tx, key, name)
	}

	return store.GetStep(ctx, tx,
		`SELECT step, result FROM {steps} WHERE step = ? AND "key" = ? AND shard_key = ?`,
		routedArgs(tx, name, key[:])...)
}

// KeepStep keeps the first result of a step. A pinned transaction takes the shard key from the event's record.
func (e Sharded) KeepStep(ctx context.Context, tx *store.Tx, key identity.Key, step string, result []byte) error {
	values := `VALUES (?, ?, ?, ?)`
	if !isRouted(tx) {
		values = `SELECT ?, CONVERT(? USING binary), l.key, l.shard_key FROM {ledger} AS l WHERE l.key = ?`
	}

	return e.insertStep(ctx, tx, result, `INSERT INTO {steps} (step, result, "key", shard_key) `+values,
		routedArgs(tx, step, result, key[:])...)
}

// KeepStepOf keeps the first result of a step, with the event's own shard key.
func (e Sharded) KeepStepOf(ctx context.Context, tx *store.Tx, event store.Event, step store.Step) error {
	return e.insertStep(ctx, tx, step.Result, `INSERT INTO {steps} (step, result, "key", shard_key) VALUES (?, ?, ?, ?)`,
		withShardKey(event.ShardKey, step.Name, step.Result, event.Key[:])...)
}

// ShardKeyOf returns the shard key of a record.
func (e Sharded) ShardKeyOf(ctx context.Context, tx *store.Tx, key identity.Key) (store.ShardKey, error) {
	shardKeys, err := store.ByKey(ctx, tx, e.scanShardKey, `SELECT l.key, l.shard_key FROM {ledger} AS l WHERE l.key = ?`, key[:])

	return shardKeys[key], err
}

// Fetch leases due messages as [Engine.Fetch] does, and also reads their shard keys.
func (e Sharded) Fetch(
	ctx context.Context, tx *store.Tx, queueName identity.Key, l queue.Lease, from queue.Cursor, limit int,
) (queue.Fetched, error) {
	f, err := e.Engine.Fetch(ctx, tx, queueName, l, from, limit)
	if err != nil || len(f.Messages) == 0 {
		return f, err
	}

	shardKeys, err := store.ByKey(ctx, tx, e.scanShardKey,
		`SELECT p.key, p.shard_key
		FROM {keys} STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key) ON p.key = UNHEX(r.k)`,
		list(f.Messages, func(m queue.Leased) []any { return []any{m.Key.Hex()} }))

	for i, m := range f.Messages {
		f.Messages[i].ShardKey = shardKeys[m.Key]
	}

	return f, err
}

// scanShardKey reads an event's key and its shard key, which is a string or an int64.
func (e Sharded) scanShardKey(rows *sql.Rows, key *identity.Key, shardKey *store.ShardKey) error {
	if e.TextKeys {
		var text string

		err := rows.Scan(key, &text)
		*shardKey = text

		return err
	}

	var integer int64

	err := rows.Scan(key, &integer)
	*shardKey = integer

	return err
}

// LatestKeys returns the keys of the most recently processed events. It reads only an index.
func (Sharded) LatestKeys(ctx context.Context, tx *store.Tx, limit int) ([]identity.Key, error) {
	return store.Rows(ctx, tx, store.ScanValue[identity.Key],
		`SELECT "key" FROM {ledger} FORCE INDEX (processed) WHERE processed_at IS NOT NULL
		ORDER BY processed_at DESC LIMIT ?`,
		limit)
}

// LockOrder inserts rows and deletes them at once, which locks their names until the transaction ends. The rows must
// not stay, because they would be on a shard to which their shard key does not belong. The names include the server,
// because resharding replays the transactions of several shards on one server.
func (Sharded) LockOrder(ctx context.Context, tx *store.Tx, locks []int) (string, error) {
	const name = `CONCAT('order ', r.n, ' of ', @@server_id)`

	err := tx.ExecEach(ctx, []string{
		`INSERT INTO {upkeep} (duty) SELECT ` + name + ` FROM {numbers} ON DUPLICATE KEY UPDATE ends_at = NULL`,
		`{bounded} DELETE u FROM {numbers} STRAIGHT_JOIN {upkeep} AS u FORCE INDEX (PRIMARY) ON u.duty = ` + name,
	}, numberList(locks))
	if err != nil {
		return "", err
	}

	return store.Get[string](ctx, tx, serverRun)
}
