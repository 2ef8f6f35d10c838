package store

import (
	"context"
	"database/sql"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Upkeep has what the maintenance of the tables needs.
type Upkeep interface {
	NoteStatements

	// Clock returns the time.
	Clock(ctx context.Context, tx *Tx) (Time, error)
	// CurrentSchema returns the schema in which the connection finds unqualified tables.
	CurrentSchema(ctx context.Context, tx *Tx) (string, error)
	// Lead takes or extends a named lease, for a duration from now on, and locks it until the transaction ends.
	// It returns false if another owner has it.
	Lead(ctx context.Context, tx *Tx, lease string, owner identity.Key, d time.Duration) (bool, error)
	// RecordPass records that a duty was done or, with the text of an error, has failed. Duties tells when each duty
	// last did either.
	RecordPass(ctx context.Context, tx *Tx, duty, failure string) error
	Duties(ctx context.Context, tx *Tx) ([]Duty, error)

	// ScanExpiredByKey returns events with a time, in the order of their keys, from a table that has rows of the
	// ledger.
	ScanExpiredByKey(ctx context.Context, tx *Tx, table Table, before Time, after identity.Key, limit int) ([]Expiry, error)
	// ScanExpiredByTime returns events without a time that were processed before the cutoff, in the order in which they
	// were.
	ScanExpiredByTime(ctx context.Context, tx *Tx, table Table, before Time, after Position, limit int) ([]Position, error)
	// Purge deletes those of the events that may be deleted, with all that belongs to them, and returns their number.
	Purge(ctx context.Context, tx *Tx, keys []identity.Key, before Time) (int64, error)
	// PurgeSteps deletes up to limit steps that were kept before the cutoff, and whose events are not on record: they
	// never succeeded.
	PurgeSteps(ctx context.Context, tx *Tx, before Time, limit int) (int64, error)
}

// Partitioner is an engine that can keep the ledger in partitions. Work is done in several transactions, each of which
// leaves a consistent state, so that another process can continue. run runs one, and again when it did not get its
// locks.
type Partitioner interface {
	// Partitions returns the partitions of the ledger ordered by key, the default one last, and none if it is not
	// partitioned.
	Partitions(ctx context.Context, tx *Tx) ([]Partition, error)
	// Describe tells whether a partition, one of all, has unprocessed events, and when one was last processed.
	Describe(ctx context.Context, tx *Tx, p Partition, all []Partition) (unprocessed bool, newest Time, err error)
	// Attach makes a ledger that is one table the default partition of a partitioned one.
	Attach(ctx context.Context, run Run) error
	// MakePartitions makes the partitions of these ranges, which are in order, except for those that exist, and for
	// those of which the default one has events. Until it is done, events of a range that has no partition may be
	// refused.
	MakePartitions(ctx context.Context, run Run, ranges []Range) error
	// EmptyPartition deletes all events of a partition at once, and then their outputs, if all of them were processed
	// before the cutoff. It reports whether it has. From then on, a redelivered event is a new one.
	EmptyPartition(ctx context.Context, run Run, p Partition, before Time) (emptied bool, err error)
	// DropPartition drops a partition if it is empty.
	DropPartition(ctx context.Context, run Run, p Partition) error
}

// Run runs a transaction within limits.
type Run func(ctx context.Context, l Limits, fn func(tx *Tx) error) error

// Duty tells when a duty of the upkeep last succeeded and last failed; 0: never.
type Duty struct {
	Name              string
	Succeeded, Failed Time
	Err               string // of the last failure
}

// ScanDuty reads the columns duty, succeeded, failed and error.
func ScanDuty(rows *sql.Rows, p *Duty) error {
	return rows.Scan(&p.Name, &p.Succeeded, &p.Failed, &p.Err)
}

// Expiry says whether an event may be deleted.
type Expiry struct {
	Key     identity.Key
	Expired bool // processed before the cutoff, without a message, and without outputs that wait
}

// ScanExpiry reads the columns key and expired.
func ScanExpiry(rows *sql.Rows, e *Expiry) error { return rows.Scan(&e.Key, &e.Expired) }

// Position is a place in a list of events, which is ordered by these fields.
type Position struct {
	At  Time
	Seq int64 // of dead letters, the order of storing; 0 for others
	Key identity.Key
}

// ScanPosition reads the columns time, seq and key.
func ScanPosition(rows *sql.Rows, p *Position) error { return rows.Scan(&p.At, &p.Seq, &p.Key) }

// NoteStatements keep named texts in the upkeep table. A note's name is the row's duty, and its text is last_error. As
// with a pause, its owner hides it from the list of duties.
type NoteStatements interface {
	// WriteNotes creates or replaces notes with distinct names, in one statement.
	WriteNotes(ctx context.Context, tx *Tx, notes []Note) error
	// LockNote creates or locks a note, and keeps its text. It waits for the transaction's lock timeout, or for a
	// second on MySQL.
	LockNote(ctx context.Context, tx *Tx, name string) error
	// Notes returns the notes whose names begin with a text that has no wildcards of LIKE.
	Notes(ctx context.Context, tx *Tx, prefix string) ([]Note, error)
	DeleteNotes(ctx context.Context, tx *Tx, names []string) error
}

// Note has a name of up to 300 characters, and a text of up to 2,000.
type Note struct{ Name, Text string }

// ScanNote reads the columns name and text.
func ScanNote(rows *sql.Rows, n *Note) error { return rows.Scan(&n.Name, &n.Text) }
