package mysql

import (
	"errors"
	"strings"
)

// IsBackendLost reports whether Vitess has lost its connection to a shard. It has to read the error's text: Vitess uses
// the numbers 1105 and 1317 for an unavailable shard, and also for a statement that it cannot plan or that writes to a
// second shard.
func (e Engine) IsBackendLost(err error) bool {
	switch errorNumber(err) {
	case 2002, 2003, 2006, 2013: // the tablet cannot connect to MySQL, or has lost its connection
		return true
	case 1053, 1105, 1290, 1317:
		text := e.Redact(err).Error()
		has := func(part string) bool { return strings.Contains(text, part) }

		return has("VT15001") || has("VT09032") || (has(".primary: ") && !has("code = InvalidArgument"))
	default:
		return false
	}
}

// Redact keeps payloads out of logs. It cuts an error where a tablet, the process in front of a shard's MySQL server,
// begins to quote the statement and its arguments.
func (Engine) Redact(err error) error {
	for _, mark := range []string{`: Sql: "`, ` during query: `} {
		if text, _, found := strings.Cut(err.Error(), mark); found {
			err = redactedError{errors.New(text), err}
		}
	}

	return err
}

// redactedError has the shortened text, and unwraps to the driver's error, so that its number can still be read.
type redactedError struct {
	error

	cause error
}

func (e redactedError) Unwrap() error { return e.cause }
