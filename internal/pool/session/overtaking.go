package session

import (
	"errors"
	"slices"
)

// A goroutine waits for another goroutine's nested transaction only while that transaction is in use, because an idle
// transaction may be waiting for the goroutine. That is a guess. If the goroutine stops waiting and writes or locks
// rows, it overtakes the transaction. On a pool, the goroutine's write might have waited for the transaction's locks or
// have failed its commit. Here neither happens, because one connection does not conflict with itself.
//
// If the overtaken transaction only commits afterwards, the result is as if the write had waited. If it continues, it
// may act on rows that have changed under its locks. So the session fails, and the inbox repeats the handler with a
// longer wait.

var errOvertaken = errors.New("inbox: another goroutine wrote or locked rows while a BeginTx or InTx of the handler " +
	"was idle, and that transaction then continued, which could lose an update; " +
	"let the goroutine use the same sql.Tx, or end the transaction first")

// NeedsLongerTurns reports whether the session failed for a reason that a higher [Session.SetTurnLimit] may prevent.
func (s *Session) NeedsLongerTurns() bool { return errors.Is(s.knownFailure(), errOvertaken) }

// checkOvertaking is called before each statement. It fails if another goroutine has overtaken one of the scope's
// savepoints, and records which savepoints the statement overtakes. mayConflict says that the statement may write or
// lock rows.
func (sc *Scope) checkOvertaking(mayConflict bool) error {
	from := caller{session: sc.session}

	for sp := sc.savepoint; sp != nil; sp = sp.parent {
		if err := sc.session.failIfOvertaken(sp, &from); err != nil {
			return err
		}

		sp.used = true
	}

	if mayConflict {
		const byInTx = false

		sc.overtake(byInTx)
	}

	return nil
}

// overtake marks the open nested transactions outside the scope as overtaken by the calling goroutine, which is about
// to write or lock rows before they have ended. An InTx is overtaken only by another InTx, and not by a statement,
// because the statement may come from a goroutine that the function of the InTx has started.
func (sc *Scope) overtake(byInTx bool) {
	from := caller{session: sc.session}

	for sp, isAround := range sc.session.openAround(sc.savepoint) {
		canBeOvertaken := sp.used || (sp.ofInTx && byInTx)
		if isAround || !canBeOvertaken {
			continue
		}

		// Two goroutines are enough, because at least one of them differs from the goroutine that continues.
		if len(sp.overtakenBy) < 2 && !slices.Contains(sp.overtakenBy, from.goroutine()) {
			sp.overtakenBy = append(sp.overtakenBy, from.goroutine())
		}
	}
}

// failIfOvertaken fails the session if another goroutine has overtaken sp. The calling goroutine's own writes do not
// count: if they conflicted with sp, the goroutine would wait for itself for ever on a pool.
func (s *Session) failIfOvertaken(sp *savepoint, from *caller) error {
	if !slices.ContainsFunc(sp.overtakenBy, func(goroutine string) bool { return goroutine != from.goroutine() }) {
		return nil
	}

	return s.refuseForRetry(errOvertaken)
}
