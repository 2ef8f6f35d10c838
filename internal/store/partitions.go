package store

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Partitioner is an engine that can keep the ledger in partitions. A method that takes a [Run] does its work in
// several transactions, each of which leaves a consistent state, so that another process can continue. The Run executes
// one such transaction, and repeats it after a lock timeout. The argument "before" is the cutoff: older data has
// expired.
type Partitioner interface {
	// Partitions returns the ledger's partitions ordered by key, with the default partition last. The result is empty
	// if the ledger is not partitioned.
	Partitions(ctx context.Context, tx *Tx) ([]Partition, error)
	// Describe reports whether p has unprocessed events, and when an event in p was last processed. all is the result
	// of Partitions.
	Describe(ctx context.Context, tx *Tx, p Partition, all []Partition) (unprocessed bool, newest Time, err error)
	// Attach converts an unpartitioned ledger: its table becomes the default partition.
	Attach(ctx context.Context, run Run) error
	// MakePartitions creates a partition for each of the sorted ranges. It skips a range that already has a partition,
	// or has events in the default partition. Until it is done, events of a range without a partition may be refused.
	// Without ranges, it only ends such refusals, whichever process has caused them.
	MakePartitions(ctx context.Context, run Run, ranges []Range) error
	// EmptyPartition deletes all events of a partition at once, and then their outputs, if all events were processed
	// before the cutoff. From then on, a redelivered event counts as new.
	EmptyPartition(ctx context.Context, run Run, p Partition, before Time) (emptied bool, err error)
	// DropPartition drops a partition if it is empty.
	DropPartition(ctx context.Context, run Run, p Partition) error
}

// Run runs a transaction within limits.
type Run func(ctx context.Context, l Limits, fn func(tx *Tx) error) error

// Partition is a partition of a ledger.
type Partition struct {
	Range

	Bounded     bool // has a range with two ends, as all partitions for a period have
	Rows, Bytes int64

	// Only upkeep.ListPartitions sets these.
	Unprocessed bool // some events are not processed
	Newest      Time // when an event in it was last processed; 0: never
}

// Range is a partition's range of keys, including From and excluding To. For events with a time, it is a range of time.
type Range struct {
	Name     string // of the partition's table
	From, To identity.Key
}

// Overlaps reports whether the ranges have a key in common.
func (r Range) Overlaps(other Range) bool {
	return string(r.From[:]) < string(other.To[:]) && string(other.From[:]) < string(r.To[:])
}

// Parts of the names of partitions.
const (
	partitionMark = "_p_"
	partitionHour = "2006010215"
)

// Default returns the partition for events that belong to no other partition.
func (t Tables) Default() Table { return t.Partition(t.Ledger.Name + partitionMark + "default") }

// Partition returns the table of a partition.
func (t Tables) Partition(name string) Table { return Table{t.Ledger.Schema, name} }

// RangeOf returns the range between two times.
func (t Tables) RangeOf(from, to time.Time) Range {
	name := t.Ledger.Name + partitionMark + from.UTC().Format(partitionHour)

	return Range{Name: name, From: identity.FirstKeyAt(from), To: identity.FirstKeyAt(to)}
}

// RangesAround returns the ranges that a ledger needs now: the previous period, for events that are still on their way,
// the present period, and the periods ahead.
func (t Tables) RangesAround(now time.Time, period time.Duration) (ranges []Range) {
	from := StartOfPeriod(now, period).Add(-period)
	ahead := max(periodsAhead, int((timeAhead+period-1)/period))

	for range 2 + ahead { // 2 counts the previous and the present period
		ranges = append(ranges, t.RangeOf(from, from.Add(period)))
		from = from.Add(period)
	}

	return ranges
}

// Partitions are created ahead for this long and for this many periods, whichever is longer, in case no process does
// the upkeep for a while.
const (
	timeAhead    = 48 * time.Hour
	periodsAhead = 3
)

// StartOfPeriod returns the start of the period that a time is in. Periods start at multiples of their length since
// 1970, in UTC.
func StartOfPeriod(t time.Time, period time.Duration) time.Time {
	ms := period.Milliseconds()

	return time.UnixMilli(t.UnixMilli() / ms * ms).UTC()
}
