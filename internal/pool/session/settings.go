package session

// sessionReverter is a dialect whose rollback also undoes changes to the session, such as settings and temporary tables.
type sessionReverter interface{ RevertsSession() }

// noteSessionChange precedes a statement that changes the session, which it may do even if it then fails.
func (s *Session) noteSessionChange() {
	if _, reverts := s.dialect.(sessionReverter); !reverts {
		s.tx.Leftovers.AddUnlessCommitted()
	}
}
