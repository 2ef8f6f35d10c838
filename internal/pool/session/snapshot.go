package session

import (
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
)

// At REPEATABLE READ, InnoDB answers all plain reads of a transaction from the snapshot of its first read. On a pool, each
// statement and each transaction gets a new snapshot, and repositories rely on that. No level gives a shared transaction all
// that the pool offers, so the session watches for a read that the old snapshot could falsify, and asks for another level:
//
//	the running level  the handler                                       needs
//	REPEATABLE READ    reads under a lock that is newer than the snapshot  SERIALIZABLE: current data, and gap locks
//	REPEATABLE READ    repeats a read, or reads after a write has missed   READ COMMITTED: current data without locks
//	READ COMMITTED     has a transaction of several statements             SERIALIZABLE, for its gap locks and its stable view
//	SERIALIZABLE       keeps repeating a read                              READ COMMITTED, since its locks block the awaited change
//
// The last two rows apply only to a level that the inbox has chosen.

// snapshotKeeper is a dialect whose REPEATABLE READ is the default, and does not fail when it acts on outdated rows.
type snapshotKeeper interface{ KeepsSnapshot() }

// A read counts as waiting for another commit if it is repeated this often and this long, without a write between.
const (
	pollingReads = 5
	pollingTime  = time.Second
)

// maxReads limits the memory for a handler's reads.
const maxReads = 4096

// IsolationError asks for a new transaction at another isolation level.
type IsolationError struct{ Needed sql.IsolationLevel }

func (e *IsolationError) Error() string {
	return fmt.Sprintf("inbox: the handler needs isolation level %s to read what it would read on a pool", e.Needed)
}

// snapshot follows the reads of one handler.
type snapshot struct {
	handler Handler
	reads   map[string]read // by text and arguments
	writes  int

	lockedIn *savepoint // the user's transaction that has locked rows since the snapshot
	locked   bool       // a lock since the snapshot lasts for the rest of the call
}

type read struct {
	in      *savepoint // or nil
	writes  int        // the handler's, at that time
	repeats int        // since the last write
	since   time.Time  // of the first of these repeats
}

// Adapt declares that the inbox has chosen the isolation level after an [IsolationError]. A final level is not lowered again.
func (s *Session) Adapt(final bool) { s.adapted, s.final = true, final }

// NeededIsolation returns the level of the [IsolationError] with which the session has failed, or sql.LevelDefault.
func (s *Session) NeededIsolation() sql.IsolationLevel {
	s.mu.Lock()
	defer s.mu.Unlock()

	if wanted := (*IsolationError)(nil); errors.As(s.failure, &wanted) {
		return wanted.Needed
	}

	return sql.LevelDefault
}

// NoteNoRows records that a write has changed no row.
func (sc *Scope) NoteNoRows() { sc.session.missed.Store(true) }

// checkSnapshot fails the session with an [IsolationError] if a statement could give another result than on a pool.
func (sc *Scope) checkSnapshot(query string, args []any, effects sqltext.Effects, mayWrite bool) error {
	s := sc.session
	if _, ok := s.dialect.(snapshotKeeper); !ok || s.hasOwnLevel() {
		return nil
	}

	if s.snapshot.handler != sc.handler {
		s.snapshot = snapshot{handler: sc.handler, reads: make(map[string]read)}
		s.missed.Store(false)
	}

	needed := sc.neededIsolation(query, args, effects, mayWrite)
	if needed == sql.LevelDefault {
		return nil
	}

	if err := s.readIsolation(); err != nil || s.hasOwnLevel() {
		return err
	}

	s.failForRetry(&IsolationError{Needed: needed})

	return ErrMustRetry
}

// hasOwnLevel reports whether the user is known to have chosen a level that keeps no snapshot.
func (s *Session) hasOwnLevel() bool {
	return !s.adapted && s.isolation != sql.LevelDefault && s.isolation != sql.LevelRepeatableRead
}

// neededIsolation applies the table above to the next statement, and returns sql.LevelDefault if the running level will do.
func (sc *Scope) neededIsolation(query string, args []any, effects sqltext.Effects, mayWrite bool) sql.IsolationLevel {
	s, state, in := sc.session, &sc.session.snapshot, sc.savepoint
	exists := s.hasRead || s.tx.HasRead.Load() || s.exposed.Load()
	plain := effects.ReadsTable && !effects.LocksRows

	if s.adapted && s.isolation == sql.LevelReadCommitted {
		if in != nil {
			if in.statements++; in.statements > 1 {
				return sql.LevelSerializable
			}
		}

		return sql.LevelDefault
	}

	if !plain {
		state.noteChange(in, effects, mayWrite, exists)

		return sql.LevelDefault
	}

	s.hasRead = true
	repeated, polling := state.noteRead(in, query, args)

	switch {
	case s.adapted && polling && !s.final:
		return sql.LevelReadCommitted
	case s.adapted, !exists:
		s.missed.Store(false)

		return sql.LevelDefault
	case state.locked, state.lockedIn != nil && !state.lockedIn.ended:
		return sql.LevelSerializable
	case repeated, s.missed.Load():
		return sql.LevelReadCommitted
	default:
		return sql.LevelDefault
	}
}

// noteChange records a statement that is no plain read. Outside the user's transactions, a pool releases the locks of a write at once.
func (state *snapshot) noteChange(in *savepoint, effects sqltext.Effects, mayWrite, afterSnapshot bool) {
	if mayWrite {
		state.writes++
	}

	switch {
	case !afterSnapshot:
	case effects.TakesLock, effects.LocksRows && in == nil:
		state.locked = true
	case in != nil && (effects.LocksRows || mayWrite):
		state.lockedIn = in
	}
}

// noteRead records a plain read, and reports whether a pool would answer it from a newer snapshot than its predecessor.
func (state *snapshot) noteRead(in *savepoint, query string, args []any) (repeated, polling bool) {
	key := fmt.Sprintf("%s %v", query, args)
	last, known := state.reads[key]
	current := read{in: in, writes: state.writes, since: time.Now()}

	if repeated = known && (in == nil || in != last.in); repeated && last.writes == state.writes {
		current.repeats, current.since = last.repeats+1, last.since
	}

	if len(state.reads) >= maxReads {
		clear(state.reads)
	}

	state.reads[key] = current

	return repeated, current.repeats >= pollingReads && time.Since(current.since) >= pollingTime
}
