// Package sqltext draws conclusions from the text of a user's statement. It knows words, comments and quotes, but no
// grammar, so each function says what it returns in doubt.
package sqltext

import (
	"slices"
	"strings"
)

var (
	readVerbs  = []string{"select", "with", "values", "show"}
	writeVerbs = []string{"insert", "update", "delete", "merge", "replace", "copy"}
	writeWords = []string{"into", "insert", "update", "delete", "merge"}

	// harmlessCalls are the keywords and built-in functions that commonly precede a parenthesis.
	harmlessCalls = strings.Fields(`all and any array as between by case distinct else except exists filter from having in intersect
		join lateral materialized not on or over select then union using values when where
		abs array_agg avg cast ceil char_length coalesce concat connection_id count current_setting date date_format date_trunc datetime
		decimal extract floor greatest group_concat if ifnull json_agg json_build_object json_extract jsonb_agg jsonb_build_object least
		length lower max min now nullif numeric pg_backend_pid rank round row_number strftime string_agg substr substring sum to_char trim
		unnest upper varchar version`)
)

// IsPlainRead reports whether a statement is a single query that calls no function which could write. In doubt it
// returns false.
func IsPlainRead(query string) bool {
	var previous token

	for t := range tokens(query) {
		switch {
		case t == ambiguous, previous == ";":
			return false
		case previous == "" && !t.isAny(readVerbs):
			return false
		case t.isAny(writeWords) && !previous.is("for") && !previous.is("key"):
			return false
		case t == "(" && previous.isName() && !previous.isAny(harmlessCalls):
			return false
		}

		previous = t
	}

	return previous != ""
}

// IsDataStatement reports whether statements only read or change rows, or set a local parameter that is not a mode of the
// transaction. Such statements behave the same with and without savepoints around them. In doubt it returns false.
func IsDataStatement(query string) bool {
	var (
		buffer [3]token
		head   = buffer[:0] // the first words of the current statement
		single = !strings.Contains(query, ";")
		some   bool
	)

	for t := range tokens(query) {
		switch {
		case t == ambiguous, t == ";" && len(head) > 0 && !beginsDataStatement(head):
			return false
		case t == ";":
			head = head[:0]
		case len(head) < len(buffer) && t != "(":
			if head, some = append(head, t), true; single && beginsDataStatement(head) {
				return true
			}
		}
	}

	return some && (len(head) == 0 || beginsDataStatement(head))
}

func beginsDataStatement(head []token) bool {
	if head[0].is("set") {
		return len(head) > 2 && head[1].is("local") && !strings.Contains(strings.ToLower(string(head[2])), "transaction")
	}

	return head[0].isAny(readVerbs) || head[0].isAny(writeVerbs)
}

func (t token) is(word string) bool { return len(t) == len(word) && strings.EqualFold(string(t), word) }

func (t token) isAny(words []string) bool { return slices.ContainsFunc(words, t.is) }
