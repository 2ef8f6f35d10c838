package session

import "github.com/watermill-inbox/inbox/internal/pool/sqltext"

// A handler that fails may have left nothing behind, even on a pool: the server has rejected its statement, the statement
// has found no row, or a nested transaction has rolled it back. Session.keepsWrites tells such a handler from a handler
// whose rollback undoes work. The flag is set before each statement that may write, and gets its earlier value back in
// these three cases.

// MayHaveWritten reports whether the running handler has sent a statement that may write, or has got the sql.Tx itself.
func (s *Session) MayHaveWritten() bool { return s.wrote.Load() }

// MayKeepWrites is like [Session.MayHaveWritten], but leaves out the statements that are known to have left nothing.
func (s *Session) MayKeepWrites() bool {
	isUnseen := s.exposed.Load() || s.mayHaveCommitted.Load()

	return s.keepsWrites.Load() || s.wrote.Load() && isUnseen
}

// MayHoldLocks reports whether the running handler may have written or locked rows.
func (s *Session) MayHoldLocks() bool { return s.wrote.Load() || s.locked.Load() }

// NoteNoRows records that the running statement has affected no row. The caller has the session's lock, as the functions
// of [Scope.Exec] and [Cursor.Read] do.
func (sc *Scope) NoteNoRows() { sc.session.foundNoRows = true }

// forgetEmptyWrite is called after a statement. The failure of a procedure or of several statements may leave a part of
// their writes behind.
func (st statement) forgetEmptyWrite(err error) {
	s := st.scope.session
	if st.query == nil {
		return
	}

	isRejected := err != nil && st.query.Access != sqltext.UnknownAccess
	isEmpty := err == nil && st.query.CountsWrites && s.foundNoRows

	if isRejected || isEmpty {
		s.keepsWrites.Store(st.keptWrites)
	}
}
