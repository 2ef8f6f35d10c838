package store

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Tables are the tables of one inbox. The names of the tables and their indexes begin with the ledger's name.
type Tables struct {
	Ledger Table
}

// The side tables and the indexes are named after the ledger, with one of these suffixes: the ledger "inbox" has the
// side table "inbox_outputs". Tables and indexes share a namespace. With the longest suffix, a name must fit into the
// 63 bytes to which PostgreSQL truncates.
var (
	sideTables = []string{"outputs", "payloads", "steps", "upkeep", "migrations"}
	indexes    = []string{"unprocessed", "untimed", "due", "ordering", "turn", "requeued", "dead", "idle", "made"}
	suffixes   = slices.Concat(sideTables, indexes)

	// laterSuffixes belong to the tables and indexes of later migrations. An existing ledger's name may end in such a
	// suffix, so ParseTables must accept it.
	laterSuffixes = []string{"blocking", "fingerprints", "forgotten", "waiting", "since", "published"}
)

// DefaultTable is the name of the ledger without inbox.WithTable.
const DefaultTable = "inbox"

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

var (
	tableName     = regexp.MustCompile(`^(?:([A-Za-z_]\w{0,49})\.)?([A-Za-z_]\w{0,49})$`)
	partitionName = regexp.MustCompile(`(?i)` + partitionMark + `[0-9a-z]+$`)
)

// In sets the schema of tables that have none.
func (t Tables) In(schema string) Tables {
	if t.Ledger.Schema == "" {
		t.Ledger.Schema = schema
	}

	return t
}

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

// Named returns the ledger for "ledger", and otherwise the side table with that suffix.
func (t Tables) Named(name string) Table {
	if name == "ledger" {
		return t.Ledger
	}

	return t.Side(name)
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
