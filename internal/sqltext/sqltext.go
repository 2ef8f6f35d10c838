// Package sqltext has all that the inbox concludes from the text of a user's statement.
package sqltext

import (
	"regexp"
	"slices"
	"strings"
)

var (
	startsWithSelect = regexp.MustCompile(`(?i)^(?:\s|--[^\n]*\n|/\*[^*!]*\*/)*select\b`)
	mayWrite         = regexp.MustCompile(`(?i)\binto\b|;\s*\S`)
	call             = regexp.MustCompile("([\\pL\\w$.\"`]+)\\s*\\(")

	// harmlessCalls are the keywords and built-in functions that commonly precede a parenthesis.
	harmlessCalls = strings.Fields(`all and any as avg cast coalesce count exists from in join lower max min not now on or over
		select sum upper using where`)
)

// IsPlainRead reports whether a statement is a single query that calls no function which could write. In doubt it
// returns false.
func IsPlainRead(query string) bool {
	start := startsWithSelect.FindStringIndex(query)
	if start == nil {
		return false
	}

	query = query[start[1]:]

	return !mayWrite.MatchString(query) && !slices.ContainsFunc(call.FindAllStringSubmatch(query, -1), func(match []string) bool {
		return !slices.Contains(harmlessCalls, strings.ToLower(match[1]))
	})
}
