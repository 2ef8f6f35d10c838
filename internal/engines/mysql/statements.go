package mysql

import (
	"regexp"
	"strings"
)

// leadingComments excludes the comments /*! and /*M!, which the server executes.
const leadingComments = `(?i)^(?:\s|--[^\n]*\n|/\*[^*!]*\*/)*`

var (
	// Triggers and stored functions can neither commit nor suppress an error that rolls the transaction back. Procedures can.
	dataStatement      = regexp.MustCompile(leadingComments + `(?:select|insert|update|delete|replace|with)\s`)
	savepointStatement = regexp.MustCompile(leadingComments + `(?:savepoint|release savepoint|rollback to)\s`)
)

// keepsTransaction reports whether a statement can end the transaction only by failing. In doubt it returns false. So it does for
// a savepoint in a batch, whose release would also release a later mark of the guard.
func keepsTransaction(statement string, inBatch bool) bool {
	if strings.Contains(strings.TrimRight(statement, "; \t\r\n"), ";") {
		return false
	}

	return dataStatement.MatchString(statement) || !inBatch && savepointStatement.MatchString(statement)
}
