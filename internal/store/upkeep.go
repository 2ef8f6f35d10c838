package store

import (
	"context"
	"database/sql"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Upkeep has the statements that maintain the tables.
type Upkeep interface {
	NoteStatements

	// Clock returns the database's current time.
	Clock(ctx context.Context, tx *Tx) (Time, error)
	// CurrentSchema returns the schema in which the connection finds unqualified tables.
	CurrentSchema(ctx context.Context, tx *Tx) (string, error)
	// Lead takes or extends a named lease, for a duration from now on, and locks it until the transaction ends.
	// It returns false if another owner has it.
	Lead(ctx context.Context, tx *Tx, lease string, owner identity.Key, d time.Duration) (bool, error)
	// RecordPass records that a duty, which is one periodic task of the upkeep, has succeeded. If failure is not empty,
	// it records that the duty has failed.
	RecordPass(ctx context.Context, tx *Tx, duty, failure string) error
	// Duties returns when each duty last succeeded and last failed.
	Duties(ctx context.Context, tx *Tx) ([]Duty, error)

	// In the following methods, before is the "cutoff": the time before which data has expired.

	// ScanExpiredByKey returns the next events whose keys contain a time, ordered by key, and says whether each has
	// expired. table is the ledger or one of its partitions.
	ScanExpiredByKey(
		ctx context.Context, tx *Tx, table Table, before Time, after identity.Key, limit int,
	) ([]Expiry, error)
	// ScanExpiredByTime returns the next events whose keys contain no time and that were processed before the cutoff,
	// in the order of processing.
	ScanExpiredByTime(
		ctx context.Context, tx *Tx, table Table, before Time, after Position, limit int,
	) ([]Position, error)
	// Purge deletes the expired events among keys, with their outputs, and returns their number. If steps is set, it also
	// deletes their steps, except the links to letters, by which an erasure finds these letters.
	Purge(ctx context.Context, tx *Tx, keys []identity.Key, before Time, steps bool) (int64, error)
	// PurgeSteps deletes up to limit steps (see [Step]) that were kept before the cutoff, and whose events are not on
	// record because they never succeeded. It deletes a link to a letter only if the letter is not on record either.
	PurgeSteps(ctx context.Context, tx *Tx, before Time, limit int) (int64, error)
}

// The values of the argument steps of [Upkeep.Purge].
const (
	WithSteps    = true
	WithoutSteps = false
)

// TimePurger is an engine that can delete events without reading the primary key. Keys without a time are random, so
// each lookup in a large table would read another page.
type TimePurger interface {
	// PurgeByTime is [Upkeep.Purge] for the events that [Upkeep.ScanExpiredByTime] finds with the same arguments. It
	// may change the planner's settings for the rest of the transaction.
	PurgeByTime(ctx context.Context, tx *Tx, table Table, before Time, after Position, limit int) (int64, error)
}

// Duty tells when a duty of the upkeep last succeeded and last failed; 0: never.
type Duty struct {
	Name              string
	Succeeded, Failed Time
	Err               string // the error text of the last failure
}

// ScanDuty reads the columns duty, succeeded, failed and error.
func ScanDuty(rows *sql.Rows, p *Duty) error {
	return rows.Scan(&p.Name, &p.Succeeded, &p.Failed, &p.Err)
}

// Expiry says whether an event may be deleted.
type Expiry struct {
	Key     identity.Key
	Expired bool // processed before the cutoff, without a message, and without waiting outputs ([OutputStatements])
}

// ScanExpiry reads the columns key and expired.
func ScanExpiry(rows *sql.Rows, e *Expiry) error { return rows.Scan(&e.Key, &e.Expired) }

// Position is a place in a list of events, which is ordered by these fields.
type Position struct {
	At  Time
	Seq int64 // breaks ties, usually by the order of storing; 0 if the list does not need it
	Key identity.Key
}

// ScanPosition reads the columns time, seq and key.
func ScanPosition(rows *sql.Rows, p *Position) error { return rows.Scan(&p.At, &p.Seq, &p.Key) }
