package inboxtest

import (
	"errors"
)

var (
	// errInjected is the error of a statement, a commit, a handler or a publisher that [RequireOnce] makes fail.
	errInjected = errors.New("inboxtest: injected failure")
	// errPanicked stands for the error of a handler that has not returned.
	errPanicked = errors.New("the handler panicked")
)

// errAnswerLost is injected after a commit that has taken effect, as if the connection had broken before the answer.
var errAnswerLost = errors.New("inboxtest: the commit succeeded but its response was lost")

// conflict is an error that every dialect retries: PostgreSQL sees a serialization failure in its SQLState, SQLite a
// busy database in its Code, and MySQL a deadlock in its Number.
type conflict struct{ Number uint16 }

const (
	deadlock     = 1213 // MySQL's ER_LOCK_DEADLOCK
	sqliteBusy   = 5
	sqliteLocked = 6
)

func (conflict) Error() string    { return "inboxtest: injected conflict with another transaction" }
func (conflict) SQLState() string { return "40001" }
func (conflict) Code() int        { return sqliteBusy }
func (conflict) Unwrap() error    { return errInjected }
