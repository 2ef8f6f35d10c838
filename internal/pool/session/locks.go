package session

import "github.com/watermill-inbox/inbox/internal/pool/sqltext"

// sessionLocks follows locks such as pg_advisory_lock and GET_LOCK. On a pool, the writes under such a lock are committed before
// its release. In a handler they are not, so the next holder can miss them.
type sessionLocks struct {
	writes int
	held   []int // the value of writes at each lock, innermost last
}

// note records a successful statement, and reports whether it has released a lock that covers writes.
func (l *sessionLocks) note(effects sqltext.Effects, mayWrite bool) (early bool) {
	switch last := len(l.held) - 1; {
	case effects.ReleasesLock && last >= 0:
		early, l.held = l.writes > l.held[last], l.held[:last]
	case effects.TakesLock:
		l.held = append(l.held, l.writes)
	case mayWrite:
		l.writes++
	}

	return early
}

// noteLocks follows a successful statement. A lock that is still held at the end of the transaction pins the
// connection, because the inbox may have refused the statement that releases it.
func (st statement) noteLocks() {
	s := st.scope.session
	held := len(s.locks.held)

	if s.locks.note(st.effects, st.mayWrite) {
		st.scope.handler.NoteEarlyUnlock()
	}

	s.tx.Leftovers.Add(len(s.locks.held) - held)
}

// pinIfLocking follows a failed statement. The server may have granted its lock before the failure, for example just as a batch's
// lock timeout expired, and only the end of the connection releases that lock.
func (st statement) pinIfLocking() {
	if st.effects.TakesLock {
		st.scope.session.tx.Leftovers.Add(1)
	}
}
