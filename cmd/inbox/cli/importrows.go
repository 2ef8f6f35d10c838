package cli

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// rowFilter selects the rows of a file to import. An export of another inbox's table may have unfinished rows, and rows
// of other consumers and sources. If their ids were imported, the consumer would skip these events for ever.
//
// Any column besides the ids may mark such rows, so a file with other columns is refused until the operator decides:
// --where selects rows, --ignore names columns that do not matter, and --column accepts all rows. For example, a file
// with the columns event_id and status needs --where status=done, --ignore status or --column event_id. A timestamp
// such as processed_at needs no decision, see isPlainTime.
type rowFilter struct {
	// These fields are the flags of the same names.
	column        string
	where, ignore []string

	// The method rowFilter.selects sets these fields, for the command's report and warnings.
	skipped int64    // the number of rows that --where has left out
	values  []string // the first values that --where has skipped
	similar string   // a skipped value that differs from the wanted value only in case or punctuation
	unnamed []string // the other columns that no flag names
}

// selects reports whether to import a row: the row must meet every condition of --where, and pass checkOtherColumns.
// idIndex is the index of the column with the ids.
func (f *rowFilter) selects(header []string, idIndex int, cells []string) (bool, error) {
	cells = append(cells, make([]string, max(0, len(header)-len(cells)))...) // pad a short row

	var tested []int // the indexes of the columns that --where names

	for _, condition := range f.where {
		name, wanted, found := strings.Cut(condition, "=")
		i := slices.IndexFunc(header, func(cell string) bool { return sameName(cell, name) })

		wanted = strings.TrimSpace(wanted)
		switch {
		case !found:
			return false, fmt.Errorf("--where %q: want COLUMN=VALUE", condition)
		case i < 0:
			return false, fmt.Errorf("--where: the file has no header with the column %q", name)
		case slices.Contains(tested, i):
			return false, fmt.Errorf("--where names the column %q twice: run the import once for each value", name)
		case cells[i] != wanted:
			f.skip(cells[i], wanted)

			return false, nil
		}

		tested = append(tested, i)
	}

	err := f.checkOtherColumns(header, idIndex, tested, cells)

	return err == nil, err
}

// skip notes a row that --where has left out. value is the row's cell, and wanted is the value in the condition.
func (f *rowFilter) skip(value, wanted string) {
	const shown = 5

	f.skipped++

	if len(f.values) < shown && !slices.Contains(f.values, bridge.Printable(value)) {
		f.values = append(f.values, bridge.Printable(value))
	}

	if sameName(value, wanted) {
		f.similar = bridge.Printable(value)
	}
}

var (
	// timeColumn matches the normalized names of timestamps that every finished event has, such as processed_at but not
	// failed_at.
	timeColumn = regexp.MustCompile(`^(date)?(processed|handled|consumed|completed|finished|received|created|` +
		`inserted|updated|occurred|seen|)` +
		`(at|on|date|time|datetime|timestamp|ts|)(utc)?$`)
	// A date in any format has at least four digits. The years 0, 1 and 1970 stand for "never". Such a year comes
	// first or after up to three short parts, as in "1970-01-01" and "Thu, 01 Jan 1970".
	date  = regexp.MustCompile(`(\d.*){4}`)
	never = regexp.MustCompile(`^(\w{1,3}[-/., ]+){0,3}(0000|0001|1970)`)
)

// checkOtherColumns refuses a row with a column that could change its meaning, unless the operator has decided with
// --column or --where. An accepted column that no flag names goes into f.unnamed, for a warning.
//
// tested has the indexes of the columns that --where names. The error quotes no cells, because a column may hold
// payloads.
func (f *rowFilter) checkOtherColumns(header []string, idIndex int, tested []int, cells []string) error {
	var undecided []string

	operatorHasDecided := f.column != "" || len(f.where) > 0

	for i, name := range header {
		label := cmp.Or(name, strconv.Itoa(i+1))
		ignored := slices.ContainsFunc(f.ignore, func(other string) bool { return sameName(other, label) })

		switch {
		// A column needs no decision if a flag covers it, if it holds the ids, or if it has no name and no value.
		case ignored || slices.Contains(tested, i) || i == idIndex || (name == "" && cells[i] == ""):
		case !operatorHasDecided && !isPlainTime(name, cells[i]):
			undecided = append(undecided, label)
		case !slices.Contains(f.unnamed, label):
			f.unnamed = append(f.unnamed, label)
		}
	}

	if undecided == nil {
		return nil
	}

	return fmt.Errorf("the columns %q may mark events that are unfinished or of another consumer or source, "+
		"which would be skipped for ever. Export only the ids of finished events, "+
		"or select rows with --where COLUMN=VALUE, or import all rows with --column %q or --ignore COLUMN",
		undecided, header[idIndex])
}

// isPlainTime reports whether a cell holds a real date in a column such as processed_at, so that it cannot mark an
// unfinished event.
func isPlainTime(column, value string) bool {
	return column != "" && timeColumn.MatchString(bridge.FoldName(column)) && date.MatchString(value) &&
		!never.MatchString(value)
}
