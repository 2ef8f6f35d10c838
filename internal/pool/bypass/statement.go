package bypass

import (
	"fmt"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
)

// Statement is a statement that a handler sends to the pool. The handler waits for the statement, so the statement
// would wait for ever for a lock or a connection that the handler holds.
//
// The caller logs the statement with [Statement.Report], takes a connection with [Statement.Borrow], and sends the
// statement with [Statement.Watch]. The last two fail instead of waiting for ever.
type Statement struct {
	*Handler

	Deliberate bool // the handler has chosen the pool, for example with inbox.WithoutTx
	InOuterTx  bool // the statement belongs to a transaction that was begun outside the handler
}

// Report logs a statement that has lost its context, if the statement may write, may miss the handler's writes, or takes
// row locks that end before the handler's commit. It also logs a possible write in a transaction that was begun outside
// the handler.
func (s *Statement) Report(query *sqltext.Statement) {
	switch {
	case s.InOuterTx && !query.PlainRead:
		consumer, _ := s.Event.LogFields()["consumer"].(string)
		s.Advice.Warn(advice.OuterTx, consumer)
	case s.Deliberate: // the handler has chosen the pool, so there is nothing to report
	case !query.PlainRead:
		s.WarnOfCallSite(advice.WriteWithoutContext)
	case query.ReadsTable && (query.LocksRows || s.Session.MayHaveWritten()):
		s.WarnOfCallSite(advice.ReadWithoutContext)
	}
}

// fail returns the error for a statement that cannot finish. The error wraps no other error, so it counts as the
// handler's failure and not as an outage.
//
// fail also fails the session, so that the transaction is not committed, in two cases: if the statement is not
// deliberate, and in a batch, where the batch's other handlers may be the cause. Otherwise the handler may ignore the
// error.
func (s *Statement) fail(problem, fix string) error {
	err := fmt.Errorf("inbox: the statement at %s runs outside the handler's transaction, and %s; %s",
		CallSite(), problem, fix)
	if !s.Deliberate || s.Tx.Batch {
		s.Session.Fail(err)
	}

	return err
}
