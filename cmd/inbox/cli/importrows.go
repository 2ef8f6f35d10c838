package cli

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// Another inbox's table may have rows that the consumer has not handled: those of other consumers and sources, and unfinished
// rows. Importing them would make the consumer skip events for ever. These patterns match the folded names of columns that tell.
var (
	consumerColumn = regexp.MustCompile(
		`^((consumer|handler|subscriber|subscription|listener|processor|projection|endpoint|receiver|service)(group)?|group)(name|id|type)?$`)
	sourceColumn   = regexp.MustCompile(`^(event|message)?(source|topic|queue|stream|producer)(name)?$`)
	statusColumn   = regexp.MustCompile(`^((processing)?(status|state)|(is)?(processed|handled|completed|done))$`)
	finishedColumn = regexp.MustCompile(`^(processed|handled|completed|consumed|finished)(at|on|date|time)(utc)?$`)
)

// rowFilter selects the rows of a file to import, and refuses a mixture.
type rowFilter struct {
	consumer string
	where    map[int]string // the wanted values, by column
	chosen   []int          // the keys of where, in the order of the flags
	watched  []watchedColumn
	skipped  skippedRows
}

// skippedRows describes the rows that --where has left out.
type skippedRows struct {
	count   int64
	values  []string // the first that differ
	similar string   // a value that differs from the wanted value only in case or punctuation
}

func (s *skippedRows) add(value, wanted string) {
	const shown = 5

	s.count++

	if len(s.values) < shown && !slices.Contains(s.values, bridge.Printable(value)) {
		s.values = append(s.values, bridge.Printable(value))
	}

	if bridge.FoldName(value) == bridge.FoldName(wanted) {
		s.similar = bridge.Printable(value)
	}
}

type watchedColumn struct {
	index int
	name  string
	kind  *regexp.Regexp
	first *string // the value in the first selected row
}

// newRowFilter returns the filter for conditions of the form COLUMN=VALUE. They replace the checks of their columns.
func newRowFilter(l layout, consumer string, conditions []string) (*rowFilter, error) {
	f := &rowFilter{consumer: consumer, where: make(map[int]string)}

	for _, condition := range conditions {
		name, value, found := strings.Cut(condition, "=")
		index := slices.IndexFunc(l.header, func(cell string) bool { return bridge.FoldName(cell) == bridge.FoldName(name) })

		switch _, repeated := f.where[index]; {
		case !found:
			return nil, fmt.Errorf("--where %q: want COLUMN=VALUE", condition)
		case index < 0:
			return nil, fmt.Errorf("--where: the file has no header with the column %q", name)
		case repeated:
			return nil, fmt.Errorf("--where names the column %q twice: run the import once for each value", name)
		}

		f.where[index], f.chosen = strings.TrimSpace(value), append(f.chosen, index)
	}

	for index, name := range l.header {
		if _, chosen := f.where[index]; chosen || index == l.column {
			continue
		}

		for _, kind := range []*regexp.Regexp{consumerColumn, sourceColumn, statusColumn, finishedColumn} {
			if kind.MatchString(bridge.FoldName(name)) {
				f.watched = append(f.watched, watchedColumn{index: index, name: name, kind: kind})
			}
		}
	}

	return f, nil
}

// selects reports whether to import a row.
func (f *rowFilter) selects(cells []string) (bool, error) {
	cell := func(index int) string {
		if index >= len(cells) {
			return ""
		}

		return strings.TrimSpace(cells[index])
	}

	for _, index := range f.chosen {
		if wanted := f.where[index]; cell(index) != wanted {
			f.skipped.add(cell(index), wanted)

			return false, nil
		}
	}

	for i := range f.watched {
		if err := f.watched[i].check(cell(f.watched[i].index), f.consumer); err != nil {
			return false, err
		}
	}

	return true, nil
}

func (c *watchedColumn) check(value, consumer string) error {
	if c.first == nil {
		c.first = &value
	}

	choice := fmt.Sprintf("choose rows with --where '%s=VALUE'", c.name)

	switch {
	case c.kind == finishedColumn && isNull(value):
		return fmt.Errorf("the row has no %s, so its event may be unhandled and would be skipped: export only finished rows", c.name)
	case c.kind == consumerColumn && value != consumer:
		return fmt.Errorf("the row has the %s %q, so %q would skip an event that another consumer has handled: %s",
			c.name, bridge.Printable(value), consumer, choice)
	case c.kind != finishedColumn && value != *c.first:
		return fmt.Errorf("the rows have the %s %q and %q, but all would count as handled events of one source: %s",
			c.name, bridge.Printable(*c.first), bridge.Printable(value), choice)
	default:
		return nil
	}
}
