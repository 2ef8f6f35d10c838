package session

// Session locks and settings belong to the connection, and can outlast the transaction. The pool's next user must not
// inherit them. So the session counts them in store.Tx.Leftovers, and a connection that still has leftovers at the end
// of the transaction is closed.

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
