package session

// Session locks and settings belong to the connection, and can outlast the transaction. The pool's next user must not
// inherit them. So the session counts them in store.Tx.Leftovers, and a connection that still has leftovers at the end
// of the transaction is closed.

// sessionLocks tracks locks such as pg_advisory_lock and GET_LOCK. On a pool, the writes under such a lock are
// committed before the lock is released. In a handler they are committed later, so the lock's next holder can miss
// them.
type sessionLocks struct {
	writes int   // statements that may have written
	held   []int // for each held lock, the value of writes when it was taken; innermost last
}

// noteLocks is called after a successful statement. A held lock is counted in store.Tx.Leftovers, which keeps the
// connection from being reused, because the inbox may refuse the statement that releases the lock.
func (st statement) noteLocks() {
	s := st.scope.session

	switch last := len(s.locks.held) - 1; {
	case st.effects.ReleasesLock && last >= 0:
		if s.locks.writes > s.locks.held[last] {
			st.scope.handler.NoteEarlyUnlock()
		}

		s.locks.held = s.locks.held[:last]
		s.tx.Leftovers.Add(-1)
	case st.effects.TakesLock:
		s.locks.held = append(s.locks.held, s.locks.writes)
		s.tx.Leftovers.Add(1)
	case st.mayWrite:
		s.locks.writes++
	}
}

// noteFailedLock is called after a failed statement. The server may have granted the statement's lock before the
// failure, for example just as a batch's lock timeout expired. Only closing the connection releases that lock.
func (st statement) noteFailedLock() {
	if st.effects.TakesLock {
		st.scope.session.tx.Leftovers.Add(1)
	}
}

// sessionReverter is a dialect whose rollback also undoes changes to the session, such as settings and temporary
// tables.
type sessionReverter interface{ RevertsSession() }

// noteSessionChange is called before a statement that changes the session. Even a failed statement may have made its
// change. If a rollback cannot undo the change, it counts as a leftover on the connection unless the transaction
// commits; see store.Leftovers.
func (s *Session) noteSessionChange() {
	if _, reverts := s.dialect.(sessionReverter); !reverts {
		s.tx.Leftovers.AddUnlessCommitted()
	}
}
