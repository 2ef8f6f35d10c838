package store

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// With sharding, a [DB] is either the inbox as a whole ([DB.HasShards]) or one of its shards. [DB.Shards] returns a DB
// for each shard, with its own outages; cluster.go keeps that list. An inbox without shard keys is its own only shard.
//
// A sharded inbox has two kinds of transactions:
//
//   - A routed transaction belongs to one event. Its statements name the event's shard key, and the database finds the
//     shard. Handlers run in routed transactions.
//   - A pinned transaction sends all statements to one shard, so it can use the same SQL as without sharding. A
//     shard's DB pins its transactions to that shard. The DB of the whole inbox pins them to the home shard, which has
//     the rows that belong to no event.

// ShardKey is an int64 or a string that decides which shard has an event's rows. It is nil without sharding.
type ShardKey driver.Value

// Sharder is an engine whose rows have shard keys.
type Sharder interface {
	// HomeKey returns the shard key of the rows that belong to no event.
	HomeKey() ShardKey
	// ListShards returns the names of the shards that are in service. A name always stands for the same shard keys.
	ListShards(ctx context.Context, conn Connection) ([]string, error)
	// LocateKeys returns the name of each key's shard. Like ListShards, it works while shards are down.
	LocateKeys(ctx context.Context, conn Connection, keys []ShardKey) ([]string, error)
	// LatestKeys returns the keys of the events that a pinned transaction's shard has processed last.
	LatestKeys(ctx context.Context, tx *Tx, limit int) ([]identity.Key, error)
	// ShardKeyOf returns the shard key of a record on a pinned transaction's shard.
	ShardKeyOf(ctx context.Context, tx *Tx, key identity.Key) (ShardKey, error)
	// KeepStepOf is [Ledger.KeepStep] for an event that may have no record from which to take the shard key.
	KeepStepOf(ctx context.Context, tx *Tx, event Event, step Step) error
}

var (
	// ErrNoShardKey means that the function of inbox.WithShardKey has found no usable key.
	ErrNoShardKey = errors.New("message has no shard key")
	// ErrResharded means that work has to be divided among the current shards again.
	ErrResharded = errors.New("the shards have changed")
)

// IsSharded reports whether events have shard keys. It is true for a sharded inbox as a whole, and for each shard.
func (db *DB) IsSharded() bool { return db.cluster != nil }

// HomeKey returns the shard key of rows that belong to no event, or nil without sharding.
func (db *DB) HomeKey() ShardKey {
	if !db.IsSharded() {
		return nil
	}

	return db.cluster.sharder.HomeKey()
}

// ShardKeyOf returns the shard key of a record on a pinned transaction's shard, or nil without sharding.
func (tx *Tx) ShardKeyOf(ctx context.Context, key identity.Key) (ShardKey, error) {
	if !tx.db.IsSharded() {
		return nil, nil
	}

	return tx.db.cluster.sharder.ShardKeyOf(ctx, tx, key)
}

// HasShards reports whether db is a sharded inbox as a whole, as opposed to one shard or an inbox without sharding.
func (db *DB) HasShards() bool { return db.cluster != nil && db.cluster.root == db }

// isNamedShard reports whether db is one shard of a sharded server. If a sharded inbox runs on an ordinary server, its
// only shard has no name.
func (db *DB) isNamedShard() bool { return db.shard != "" }

// IsRetired reports whether db is a shard that resharding has replaced.
func (db *DB) IsRetired() bool {
	return db.IsSharded() && !db.HasShards() && !slices.Contains(db.cluster.topology.Load().shards, db)
}

// KnownShards returns the shards that were last listed, without asking the database.
func (db *DB) KnownShards() []*DB {
	if !db.HasShards() {
		return []*DB{db}
	}

	return db.cluster.topology.Load().shards
}

// Shards returns the shards that are in service, including shards that are down. The caller must not change the slice.
func (db *DB) Shards(ctx context.Context) ([]*DB, error) {
	if db.HasShards() {
		if _, err := db.cluster.readTopology(ctx, topologyTTL); err != nil {
			return nil, err
		}
	}

	return db.KnownShards(), nil
}

// EachShard calls fn for one shard after another, also after an error.
func (db *DB) EachShard(ctx context.Context, fn func(shard *DB) error) error {
	if !db.HasShards() {
		return fn(db)
	}

	shards, err := db.Shards(ctx)
	for _, shard := range shards {
		err = errors.Join(err, fn(shard))
	}

	return err
}

// AnyShard calls fn until it succeeds for a shard. Shards that seem to be down come last.
func (db *DB) AnyShard(ctx context.Context, fn func(shard *DB) error) error {
	shards, err := db.Shards(ctx)

	var up, down []*DB

	for _, shard := range shards {
		if shard.Outages.NeedsProbe() {
			down = append(down, shard)
		} else {
			up = append(up, shard)
		}
	}

	for _, shard := range append(up, down...) {
		err = fn(shard)
		if err == nil {
			break
		}
	}

	return err
}

// Gather reads each shard in a transaction of its own, and concatenates the results.
func Gather[T any](ctx context.Context, db *DB, read func(tx *Tx) ([]T, error)) (all []T, err error) {
	err = db.EachShard(ctx, func(shard *DB) error {
		found, err := Query(ctx, shard, read)
		all = append(all, found...)

		return err
	})

	return all, err
}

// Locate returns the shard of each key.
func (db *DB) Locate(ctx context.Context, keys []ShardKey) ([]*DB, error) {
	shards, err := db.Shards(ctx)
	if err != nil || len(shards) == 1 { // a single shard has all keys
		return slices.Repeat(shards, len(keys)), err
	}

	var names []string

	err = db.withConnection(ctx, func(conn Connection) (err error) {
		names, err = db.cluster.sharder.LocateKeys(ctx, conn, keys)

		return err
	})
	if err != nil {
		return nil, err
	}

	located := make([]*DB, len(keys))
	t := db.cluster.topology.Load()

	for i, name := range names {
		located[i] = t.find(name)
		if located[i] == nil { // errNoTransaction makes Outages.Hold probe, and the probe lists the shards again
			return nil, fmt.Errorf("%w: shard %q is new", errNoTransaction, name)
		}
	}

	return located, nil
}

// ShardOf returns the shard that has all keys, or ErrResharded.
func (db *DB) ShardOf(ctx context.Context, keys ...ShardKey) (*DB, error) {
	if !db.HasShards() {
		return db, nil
	}

	shards, err := db.Locate(ctx, keys)
	if err != nil {
		return nil, err
	}

	if len(slices.Compact(shards)) > 1 {
		return nil, ErrResharded
	}

	return shards[0], nil
}

// pinnedShard returns the shard to which a transaction is pinned, or "".
func (db *DB) pinnedShard(ctx context.Context, limits *Limits) (string, error) {
	routed := limits == nil || limits.ShardKey != nil // a handler's transaction has no limits, and is always routed

	switch {
	case !db.IsSharded() || routed:
		return "", nil
	case db.IsRetired():
		return "", ErrResharded
	case !db.HasShards(): // db is one shard
		return db.shard, nil
	}

	t, err := db.cluster.readTopology(ctx, topologyTTL)
	if err != nil {
		return "", err
	}

	return t.home, nil
}
