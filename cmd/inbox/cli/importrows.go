package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// rowFilter selects the rows of a file to import. An export of another inbox's table may have unfinished rows, and rows
// of other consumers and sources. If their ids were imported, the consumer would skip these events for ever.
//
// Any column besides the ids may mark such rows, so a file with other columns is refused until the operator decides:
// --where selects rows, and --ignore names columns that do not matter. For example, a file with the columns event_id
// and status needs --where status=done or --ignore status. A timestamp such as processed_at needs no decision if it
// holds a real date.
type rowFilter struct {
	// These fields are the flags of the same names.
	column        string
	where, ignore []string

	// The method rowFilter.selects sets these fields, for the command's report and warnings.
	skipped int64    // the number of rows that --where has left out
	values  []string // the first values that --where has skipped
	similar string   // a skipped value that differs from the wanted value only in case or punctuation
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
			return false, missingColumnError{name}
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

// missingColumnError says that a row lacks a column of --where.
type missingColumnError struct{ name string }

func (e missingColumnError) Error() string {
	return fmt.Sprintf("--where: the file has no header with the column %q", e.name)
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

// checkOtherColumns refuses a row with a column that could change its meaning, unless a flag names that column.
//
// tested has the indexes of the columns that --where names. The error quotes no cells, because a column may hold
// payloads.
func (f *rowFilter) checkOtherColumns(header []string, idIndex int, tested []int, cells []string) error {
	var undecided, undated []string

	for i, name := range header {
		label := cmp.Or(name, strconv.Itoa(i+1))
		ignored := slices.ContainsFunc(f.ignore, func(other string) bool { return sameName(other, label) })

		switch {
		// A column needs no decision if a flag covers it, if it holds the ids, or if it has no name and no value.
		case ignored || slices.Contains(tested, i) || i == idIndex || (name == "" && cells[i] == ""):
		case !isTimeColumn(name):
			undecided = append(undecided, label)
		case !isRealDate(cells[i]):
			undated = append(undated, label)
		}
	}

	switch {
	case undecided != nil:
		return fmt.Errorf("the columns %q may mark events that are unfinished or of another consumer or source, "+
			"which would be skipped for ever. Export only the ids of finished events, "+
			"or select rows with --where COLUMN=VALUE, and name the columns that do not matter with --ignore COLUMN",
			undecided)
	case undated != nil:
		return fmt.Errorf("the columns %q have no date between %d and now, so the event may be unfinished, "+
			"and would be skipped for ever. Remove such rows, or select rows with --where COLUMN=VALUE; "+
			"if their events are finished, add --ignore COLUMN", undated, firstRealYear)
	default:
		return nil
	}
}
