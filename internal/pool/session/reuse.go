package session

import (
	"errors"
	"slices"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A pool pays two round trips for a transaction, and SAVEPOINT and RELEASE would add two to those of the event's transaction.
// The session saves them in three ways:
//
//   - The outermost savepoint is not released, but kept as the transaction's spare. The next savepoint replaces the spare in
//     one round trip, and the commit ends it. See [store.SpareKeeper].
//   - A spare in which no statement has run is the next savepoint. The claim can set such a spare, and a rollback leaves one.
//   - A batch omits the savepoints of BeginTx. If a savepoint is needed after all, the batch fails, and its handlers run alone.
//
// All three end for the rest of the transaction once user code may have handled savepoints or the transaction's mode itself.

var errNoSavepoint = errors.New("inbox: a transaction of the handler needs a savepoint, which its batch has omitted")

// SavepointUse describes how one call of a handler has used savepoints.
type SavepointUse struct {
	First  bool // the call began with a savepoint, so a spare would have saved a round trip
	Needed bool // a batch could not have omitted the call's savepoints
}

// savepointReuse is the session's state for saving round trips.
type savepointReuse struct {
	omits      bool  // the running call's savepoints
	controlled bool  // a statement may have depended on savepoints or changed them
	callBegan  int64 // statements before the running call
	use        SavepointUse
}

// BeginCall precedes the call of a handler. mayOmit allows omitting savepoints, at the risk of a failed transaction.
func (s *Session) BeginCall(mayOmit bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	_, costly := s.dialect.(store.SpareKeeper)
	s.reuse.omits, s.reuse.callBegan, s.reuse.use = mayOmit && costly, s.tx.Statements(), SavepointUse{}
}

// SavepointUse describes the latest call.
func (s *Session) SavepointUse() SavepointUse {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.reuse.use
}

// ReleaseSpare ends the spare savepoint, if writes would cost more inside it.
func (s *Session) ReleaseSpare() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if exists, _ := s.tx.TakeSpare(); !exists || !s.knowsSavepoints() || s.check() != nil { // the commit reports a failure
		return nil
	}

	if statement := s.dialect.(store.SpareKeeper).ReleaseSpare(); statement != "" {
		return s.execOwn(statement)
	}

	return nil
}

// knowsSavepoints reports whether the server's savepoints are certain to be those that the session has set.
func (s *Session) knowsSavepoints() bool { return !s.exposed.Load() && !s.reuse.controlled }

// spareKeeper returns nil unless sp can come from the spare, and become the spare.
func (s *Session) spareKeeper(sp *savepoint) store.SpareKeeper {
	if sp.inTx || sp.number > 1 || !s.knowsSavepoints() {
		return nil
	}

	keeper, _ := s.dialect.(store.SpareKeeper)

	return keeper
}

// set sets a savepoint on the server, unless it can be omitted or is already there.
func (s *Session) set(sp *savepoint) error {
	if sp.omitted = s.reuse.omits && sp.ofUser && s.knowsSavepoints(); sp.omitted {
		return nil
	}

	s.savepointCount++

	keeper := s.spareKeeper(sp)
	if keeper != nil && s.tx.Statements() == s.reuse.callBegan {
		s.reuse.use.First = true
	}

	switch exists, empty := s.tx.TakeSpare(); {
	case keeper == nil || !exists:
		return s.send("SAVEPOINT ", sp)
	case empty:
		return nil
	default:
		return s.execOwn(keeper.RenewSpare())
	}
}

// keepAsSpare reports whether the innermost savepoint has become the spare, and so needs no release.
func (s *Session) keepAsSpare(sp *savepoint, empty bool) bool {
	keeper := s.spareKeeper(sp)
	if keeper == nil || !keeper.CanKeepSpare(s.tx) {
		return false
	}

	s.tx.KeepSpare(empty)

	return true
}

// noteControl precedes a statement. Any statement but a query or a change of rows gets the savepoints that it may expect: for example,
// only RELEASE ends the effect of SET TRANSACTION READ ONLY.
func (s *Session) noteControl(query *sqltext.Statement) error {
	if len(s.savepoints) == 0 && s.reuse.controlled || query.DataOnly {
		return nil
	}

	s.reuse.controlled = true
	s.reuse.use.Needed = s.reuse.use.Needed || s.usersTransaction() != nil

	if slices.ContainsFunc(s.savepoints, func(sp *savepoint) bool { return sp.omitted }) {
		s.failForRetry(errNoSavepoint)

		return s.refusal()
	}

	return nil
}

// noteTrace records that a statement has left something besides writes for a rollback to undo: a row lock or an error.
func (sc *Scope) noteTrace() {
	for sp := sc.savepoint; sp != nil; sp = sp.parent {
		sp.traced = true
	}
}

// noteRollback precedes the rollback of sp. It dooms the session if sp was omitted and has something to undo.
func (s *Session) noteRollback(sp *savepoint) error {
	if !sp.ofUser || !sp.wrote && !sp.traced && s.abortedBy == nil && !s.exposed.Load() {
		return nil
	}

	if s.reuse.use.Needed = true; !sp.omitted {
		return nil
	}

	s.failForRetry(errNoSavepoint)

	return s.refusal()
}
