package session

import (
	"errors"
	"slices"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
	"github.com/watermill-inbox/inbox/internal/store"
)

// SAVEPOINT and RELEASE would add two round trips to each transaction of the user. The session avoids these round trips
// in three ways:
//
//   - The outermost savepoint is not released, but kept as the transaction's spare. The next savepoint replaces the
//     spare in one round trip, and the commit ends the spare. See [store.SpareKeeper].
//   - An empty spare, in which no statement has run, serves as the next savepoint. The claim can set an empty spare,
//     and a rollback leaves an empty spare.
//   - A batch omits the savepoints of BeginTx. If a savepoint is needed after all, the batch fails, and its handlers
//     run alone.
//
// All three stop for the rest of the transaction once user code may have handled savepoints or the transaction's mode.

var errNoSavepoint = errors.New("inbox: a transaction of the handler needs a savepoint, which its batch has omitted")

// SavepointUse describes how one call of a handler has used savepoints.
type SavepointUse struct {
	First  bool // the call began with a savepoint, so a spare would have saved a round trip
	Needed bool // a batch could not have omitted the call's savepoints
}

// savepointReuse is the session's state for saving round trips.
type savepointReuse struct {
	omits        bool  // the running call's BeginTx sets no savepoint
	userControls bool  // a user's statement may have depended on savepoints or changed them
	callBegan    int64 // the transaction's count of statements before the running call
	use          SavepointUse
}

// BeginCall prepares the session for the call of a handler. mayOmit allows omitting savepoints, at the risk of a failed
// transaction.
func (s *Session) BeginCall(h Handler, mayOmit bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.wrote.Store(false)
	s.keepsWrites.Store(false)
	s.locked.Store(false)
	s.used.Store(false)
	s.beginReads(h)

	_, costly := s.dialect.(store.SpareKeeper) // omitting pays only where a savepoint costs a round trip
	s.reuse.omits = mayOmit && costly
	s.reuse.callBegan = s.tx.Statements()
	s.reuse.use = SavepointUse{}
}

// SavepointUse describes the latest call of a handler.
func (s *Session) SavepointUse() SavepointUse {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.reuse.use
}

// ReleaseSpare forgets the spare savepoint. On an engine where writes cost more inside a savepoint, it also releases
// the spare on the server.
func (s *Session) ReleaseSpare() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	exists, _ := s.tx.TakeSpare()
	if !exists || !s.knowsSavepoints() || s.check() != nil { // the commit reports the session's failure
		return nil
	}

	if statement := s.dialect.(store.SpareKeeper).ReleaseSpare(); statement != "" {
		return s.execOwn(statement)
	}

	return nil
}

// knowsSavepoints reports whether the server's savepoints are certain to be those that the session has set.
func (s *Session) knowsSavepoints() bool { return !s.exposed.Load() && !s.reuse.userControls }

// spareKeeper returns the dialect if sp may take over the spare and become the spare again, and otherwise nil.
func (s *Session) spareKeeper(sp *savepoint) store.SpareKeeper {
	isNested := sp.number > 1
	if sp.ofInTx || isNested || !s.knowsSavepoints() {
		return nil
	}

	keeper, _ := s.dialect.(store.SpareKeeper)

	return keeper
}

// setSavepoint sets a savepoint on the server, unless it can be omitted or is already there.
func (s *Session) setSavepoint(sp *savepoint) error {
	sp.omitted = s.reuse.omits && sp.ofBeginTx && s.knowsSavepoints()
	if sp.omitted {
		return nil
	}

	s.savepointCount++

	keeper := s.spareKeeper(sp)
	if keeper != nil && s.isBeforeFirstStatement() {
		s.reuse.use.First = true
	}

	exists, empty := s.tx.TakeSpare()
	switch {
	case keeper == nil || !exists:
		return s.send("SAVEPOINT ", sp)
	case empty:
		return nil
	default:
		return s.execOwn(keeper.RenewSpare())
	}
}

// isBeforeFirstStatement reports whether the running call of a handler has sent nothing yet.
func (s *Session) isBeforeFirstStatement() bool { return s.tx.Statements() == s.reuse.callBegan }

// keepAsSpare reports whether the innermost savepoint has become the spare, and so needs no release.
func (s *Session) keepAsSpare(sp *savepoint, empty bool) bool {
	keeper := s.spareKeeper(sp)
	if keeper == nil || !keeper.CanKeepSpare(s.tx) {
		return false
	}

	s.tx.KeepSpare(empty)

	return true
}

// checkControl is called before each statement. A statement that does more than read or change rows may depend on real
// savepoints. For example, only RELEASE ends the effect of SET TRANSACTION READ ONLY. So such a statement stops the
// reuse of savepoints, and fails the session if an open savepoint was omitted.
func (s *Session) checkControl(query *sqltext.Statement) error {
	nothingLeftToStop := len(s.savepoints) == 0 && s.reuse.userControls
	if nothingLeftToStop || query.DataOnly {
		return nil
	}

	s.reuse.userControls = true
	s.reuse.use.Needed = s.reuse.use.Needed || s.outermostBeginTx() != nil

	if slices.ContainsFunc(s.savepoints, func(sp *savepoint) bool { return sp.omitted }) {
		return s.refuseForRetry(errNoSavepoint)
	}

	return nil
}

// noteUndoable records that a rollback would have to undo a row lock or a statement's error, even if nothing was
// written.
func (sc *Scope) noteUndoable() {
	for sp := sc.savepoint; sp != nil; sp = sp.parent {
		sp.undoable = true
	}
}

// checkRollback is called before the rollback of sp. It fails the session if sp was omitted and has something to undo.
func (s *Session) checkRollback(sp *savepoint) error {
	mayHaveEffects := sp.wrote || sp.undoable || sp.hasOuterWork || s.abortedBy != nil || s.exposed.Load()
	if !sp.ofBeginTx || !mayHaveEffects {
		return nil
	}

	s.reuse.use.Needed = true
	if !sp.omitted {
		return nil
	}

	return s.refuseForRetry(errNoSavepoint)
}
