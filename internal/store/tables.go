package store

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Table is the name of a table, which ParseTables has validated.
type Table struct {
	Schema, Name string
}

// String returns the quoted name, qualified by the schema if there is one. Validated names contain no double quotes.
func (t Table) String() string {
	if t.Schema == "" {
		return Quote(t.Name)
	}

	return Quote(t.Schema) + "." + Quote(t.Name)
}

// Quote quotes a validated name.
func Quote(identifier string) string { return `"` + identifier + `"` }

// Tables are the tables of one inbox. The names of the tables and their indexes begin with the ledger's name.
type Tables struct {
	Ledger Table
}

// The side tables and the indexes share a namespace. With the longest suffix, a name must fit into the 63 bytes to
// which PostgreSQL truncates.
var (
	sideTables = []string{"outputs", "payloads", "steps", "upkeep", "migrations"}
	indexes    = []string{"unprocessed", "untimed", "due", "ordering", "turn", "requeued", "dead", "idle", "made"}
	suffixes   = slices.Concat(sideTables, indexes)

	// laterSuffixes were added after the first release, so ParseTables must keep accepting names that end in them.
	laterSuffixes = []string{"blocking", "fingerprints", "forgotten", "waiting", "since", "published"}
)

// All returns the names of all tables, without the schema.
func (t Tables) All() []string {
	names := []string{t.Ledger.Name}
	for _, suffix := range sideTables {
		names = append(names, t.Side(suffix).Name)
	}

	return names
}

// Side returns a side table, or an index.
func (t Tables) Side(suffix string) Table {
	return Table{t.Ledger.Schema, t.Ledger.Name + "_" + suffix}
}

var (
	tableName     = regexp.MustCompile(`^(?:([A-Za-z_]\w{0,49})\.)?([A-Za-z_]\w{0,49})$`)
	partitionName = regexp.MustCompile(`(?i)` + partitionMark + `[0-9a-z]+$`)
)

// ParseTables returns the tables for the name of a ledger, as given to inbox.WithTable.
func ParseTables(name string) (Tables, error) {
	parts := tableName.FindStringSubmatch(name)
	if parts == nil {
		return Tables{}, fmt.Errorf("WithTable(%q): want \"name\" or \"schema.name\" "+
			"of letters, digits and underscores, not starting with a digit, at most 50 bytes each",
			identity.Printable(name))
	}

	schema := parts[1]
	base := parts[2]

	for _, suffix := range suffixes {
		if strings.HasSuffix(strings.ToLower(base), "_"+suffix) {
			return Tables{}, fmt.Errorf(
				"WithTable(%q): names that end in _%s are reserved for side tables and indexes", name, suffix)
		}
	}

	if end := partitionName.FindString(base); end != "" {
		return Tables{}, fmt.Errorf("WithTable(%q): names that end in %s are reserved for partitions", name, end)
	}

	return Tables{Table{schema, base}}, nil
}

// In sets the schema of tables that have none.
func (t Tables) In(schema string) Tables {
	if t.Ledger.Schema == "" {
		t.Ledger.Schema = schema
	}

	return t
}

// Fill replaces placeholders in a statement: {ledger} and {outputs} are quoted tables, {:ledger} and {:due} are quoted
// names of tables and indexes without the schema, and {schema} is the quoted schema.
func (t Tables) Fill(statement string) string {
	names := []string{
		"{ledger}", t.Ledger.String(), "{:ledger}", Quote(t.Ledger.Name), "{schema}", Quote(t.Ledger.Schema),
	}
	for _, suffix := range slices.Concat(suffixes, laterSuffixes) {
		side := t.Side(suffix)
		names = append(names, "{"+suffix+"}", side.String(), "{:"+suffix+"}", Quote(side.Name))
	}

	return strings.NewReplacer(names...).Replace(statement)
}

// Range is a partition's range of keys, including From and excluding To. For events with a time, it is a range of time.
type Range struct {
	Name     string // of the partition's table
	From, To identity.Key
}

// Partition is a partition of a ledger.
type Partition struct {
	Range

	Bounded     bool // has a range with two ends, as all partitions for a period have
	Rows, Bytes int64

	// Only upkeep.ListPartitions sets these.
	Unprocessed bool // some events are not processed
	Newest      Time // when an event in it was last processed; 0: never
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

// Overlaps reports whether the ranges have a key in common.
func (r Range) Overlaps(other Range) bool {
	return string(r.From[:]) < string(other.To[:]) && string(other.From[:]) < string(r.To[:])
}

// Partitions are created ahead for this long and for this many periods, whichever is longer, in case no process does
// the upkeep for a while.
const (
	timeAhead    = 48 * time.Hour
	periodsAhead = 3
)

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

// StartOfPeriod returns the start of the period that a time is in. Periods start at multiples of their length since
// 1970, in UTC.
func StartOfPeriod(t time.Time, period time.Duration) time.Time {
	ms := period.Milliseconds()

	return time.UnixMilli(t.UnixMilli() / ms * ms).UTC()
}

// Named returns the ledger for "ledger", and otherwise the side table with that suffix.
func (t Tables) Named(name string) Table {
	if name == "ledger" {
		return t.Ledger
	}

	return t.Side(name)
}
