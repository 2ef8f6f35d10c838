package session

import (
	"database/sql"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A server may check the snapshot: at REPEATABLE READ, it then fails a transaction that locks a row which has changed
// since the transaction's first read. That adds two rules to snapshot.go:
//
//   - On a pool, the check protects a BeginTx that loads and saves a row. READ COMMITTED would lose such an update, so
//     that level does not fit; see reliesOnSnapshotCheck.
//   - In a handler, the check also fails statements that would have a newer snapshot on a pool. On a busy row, every
//     attempt fails, so the handler moves to SERIALIZABLE; see leaveSharedSnapshot.
//
// tests/ordinary/snapshotcheck_test.go runs the known cases, and docs/dev/design.md lists the rejected rules.

// snapshotChecker is a [SnapshotKeeper] whose server can be set to check the snapshot.
type snapshotChecker interface {
	ChecksSnapshot(tx *store.Tx) bool
	IsChangedRow(err error) bool
}

// activeChecker returns the dialect if its server checks the snapshot.
func (s *Session) activeChecker() (checker snapshotChecker, ok bool) {
	checker, ok = s.dialect.(snapshotChecker)

	return checker, ok && checker.ChecksSnapshot(s.tx)
}

// reliesOnSnapshotCheck reports whether a pool would check the scope's next access against an earlier read.
func (sc *Scope) reliesOnSnapshotCheck(access sqltext.Access) bool {
	sp := sc.savepoint
	followsOwnRead := sp != nil && sp.repeatable && sp.accesses.hasRead
	if !followsOwnRead || access == sqltext.NoAccess {
		return false
	}

	_, checks := sc.session.activeChecker()

	return checks
}

// NoteConflicts declares that the handler's earlier transactions have kept conflicting. Call it before the handler runs.
func (s *Session) NoteConflicts() { s.keepsConflicting = true }

// leaveSharedSnapshot asks for SERIALIZABLE if a handler keeps failing on a snapshot that the failed statement would not
// have on a pool. READ COMMITTED would also end the failures, but would lose the updates that they prevent.
func (sc *Scope) leaveSharedSnapshot(err error) {
	s := sc.session

	isShared := s.snapshot.taken && !sc.ownsSnapshot()
	if !isShared || !s.keepsConflicting || s.tx.Batch {
		return
	}

	if checker, ok := s.activeChecker(); ok && checker.IsChangedRow(err) {
		_ = s.requireIsolation(sql.LevelSerializable) // the session keeps the error
	}
}
