package outage

import (
	"context"
	"database/sql/driver"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/base/timing"
)

// Database is the database, or the shard, whose outages a [Tracker] follows.
type Database interface {
	// Examine returns what an error shows about its cause, without asking the database.
	Examine(err error) Symptoms
	// Probe makes a write and rolls it back. It returns nil if there is no evidence of an outage. needsSpace asks for a
	// write that fails on a full disk. wasSilent reports that the server has answered only after a silence.
	Probe(ctx context.Context, needsSpace bool) (wasSilent bool, err error)
	// CheckTables fails unless the role can use the inbox's tables.
	CheckTables(ctx context.Context) error
	// AwaitTables waits for a pending migration, and reports whether the tables are missing. It fails only if ctx ends.
	AwaitTables(ctx context.Context) (missing bool, err error)

	// ShardOf returns the tracker of a shard key's shard.
	ShardOf(ctx context.Context, key driver.Value) (*Tracker, error)
	// AnyShard reports whether a known shard matches. A database without shards is its own only shard.
	AnyShard(matches func(*Tracker) bool) bool
}

// Symptoms are the facts about an error that only the [Database] knows.
type Symptoms struct {
	// The meaning of the error's code. At most one of these fields is set.
	ServerFailed bool // for a reason that is unrelated to the statement
	DiskFull     bool
	Conflict     bool // a serialization failure, a deadlock or a busy database
	Locked       bool // the statement gave up waiting for a lock
	Missing      bool // a table or a column does not exist
	Forbidden    bool // the role lacks a privilege

	OwnStatement  bool // the error comes from the inbox's own statement or commit
	OwnPrivilege  bool // a statement of the inbox lacks a privilege
	NotMigrated   bool // the inbox's tables are missing or outdated
	NoTransaction bool // the inbox could not begin a transaction
	PoolClosed    bool // the user has closed the pool
	InFlight      bool // the server has ended the wait for the claim
}

// Settings configure a [Tracker].
type Settings struct {
	Timing    *timing.Durations
	Logger    watermill.LoggerAdapter
	LogFields watermill.LogFields // name the table and the shard
	IsShard   bool                // the database is one shard of a sharded server
}
