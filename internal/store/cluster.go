package store

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// cluster keeps track of the shards of an inbox, which resharding can replace at any time. readTopology asks the
// database for the shards, and caches the answer. The inbox's DB and the DBs of its shards share one cluster.
type cluster struct {
	root     *DB // the inbox as a whole
	engine   Engine
	sharder  Sharder
	updating sync.Mutex // held while topology is replaced
	topology atomic.Pointer[topology]
}

// topology is the list of shards at one moment. It is never changed, only replaced.
type topology struct {
	shards []*DB
	home   string // the name of the shard that has the rows which belong to no event
	readAt time.Time
}

func (t *topology) find(name string) *DB {
	if i := slices.IndexFunc(t.shards, func(db *DB) bool { return db.shard == name }); i >= 0 {
		return t.shards[i]
	}

	return nil
}

// topologyTTL is how long a list of shards is used. An outdated list is safe, because a replaced shard refuses all
// statements.
const topologyTTL = time.Second

// newCluster returns nil unless the engine is a [Sharder].
func newCluster(root *DB, e Engine) *cluster {
	sharder, ok := e.(Sharder)
	if !ok {
		return nil
	}

	c := &cluster{root: root, engine: e, sharder: sharder}
	c.topology.Store(new(topology))

	return c
}

// readTopology returns a topology that is not older than maxAge.
func (c *cluster) readTopology(ctx context.Context, maxAge time.Duration) (*topology, error) {
	if t := c.topology.Load(); time.Since(t.readAt) < maxAge {
		return t, nil
	}

	var names, home []string

	start := time.Now()

	err := c.root.withConnection(ctx, func(conn Connection) (err error) {
		names, err = c.sharder.ListShards(ctx, conn)
		home = names // a single shard is the home shard
		if err == nil && len(names) > 1 {
			home, err = c.sharder.LocateKeys(ctx, conn, []ShardKey{c.sharder.HomeKey()})
		}

		return err
	})
	if err != nil {
		return nil, err
	}

	return c.update(names, home[0], start), nil
}

// update replaces the topology, unless a newer topology has been read meanwhile. It reuses the DBs of the shards that
// are still in service.
func (c *cluster) update(names []string, home string, readAt time.Time) *topology {
	c.updating.Lock()
	defer c.updating.Unlock()

	old := c.topology.Load()
	if old.readAt.After(readAt) {
		return old
	}

	t := &topology{home: home, readAt: readAt}

	for _, name := range names {
		shard := old.find(name)
		if shard == nil {
			shard = c.newShard(name)
		}

		t.shards = append(t.shards, shard)
	}

	c.topology.Store(t)

	return t
}

// newShard returns a DB that pins its transactions to the named shard. It shares the root's pool.
func (c *cluster) newShard(name string) *DB {
	settings := c.root.Settings
	settings.Unprepared = true // only routed transactions use prepared statements

	shard := New(c.root.Pool.DB, c.engine, c.root.Tables, settings)
	shard.cluster = c
	shard.shard = name
	shard.server = c.root.server
	shard.Outages = shard.trackOutages() // again, now that the shard has its name

	return shard
}
