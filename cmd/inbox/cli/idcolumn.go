package cli

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// findIDColumn returns the index of the column with this name, or -1. If name is empty, it looks for the names in
// idColumn. It fails if the choice is ambiguous.
func findIDColumn(header []string, name string) (int, error) {
	isID := func(cell string) bool {
		if name == "" {
			return idColumn.MatchString(bridge.FoldName(cell))
		}

		return sameName(cell, name)
	}

	i := slices.IndexFunc(header, isID)
	if i < 0 {
		return -1, nil
	}

	hasSecondMatch := slices.ContainsFunc(header[i+1:], isID)
	if hasSecondMatch || (name == "" && mayBeRowID(header, i)) {
		return i, fmt.Errorf("it is unclear which of the columns %q has the event ids: name it with --column, "+
			"and select the consumer's finished events with --where COLUMN=VALUE", header)
	}

	return i, nil
}

// idColumn matches the usual names of a column of event ids, after [bridge.FoldName] has normalized them.
var idColumn = regexp.MustCompile(`^(event|message|msg)?(id|uuid|guid)$`)

// mayBeRowID reports whether a column may hold the exported table's own primary key instead of event ids. That applies
// to "id" if there is any other named column, and to "uuid" or "guid" if another column's name ends in "id" or "key".
func mayBeRowID(header []string, column int) bool {
	name := bridge.FoldName(header[column])

	return slices.ContainsFunc(slices.Delete(slices.Clone(header), column, column+1), func(other string) bool {
		other = bridge.FoldName(other)

		switch name {
		case "id":
			return other != ""
		case "uuid", "guid":
			return strings.HasSuffix(other, "id") || strings.HasSuffix(other, "key")
		default:
			return false
		}
	})
}

func sameName(a, b string) bool { return bridge.FoldName(a) == bridge.FoldName(b) }
