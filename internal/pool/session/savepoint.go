package session

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/watermill-inbox/inbox/internal/store"
)

var errOverlap = errors.New("inbox: rolling back a nested transaction would also undo writes that were made outside it while it was open; " +
	"end each BeginTx or InTx before the handler writes anything else")

// ErrRolledBack is the result of committing a nested transaction that a failed statement has aborted.
var ErrRolledBack = errors.New("inbox: a failed statement has aborted the transaction, so Commit has rolled it back")

type savepoint struct {
	ctx       context.Context // its end rolls the savepoint back
	number    int
	parent    *savepoint // whose scope began it, or nil
	goroutine string     // that began it
	ofUser    bool       // of BeginTx: on a pool it would be a transaction
	inTx      bool       // of inbox.InTx: it covers all work of its goroutine, including statements that bypass the session

	omitted       bool // the server does not have it
	wrote         bool // its own statements may have written
	traced        bool // see Scope.noteTrace
	foreignWrites bool // a rollback may also undo the writes of others
	shared        bool // other goroutines no longer wait for it
	ended         bool
	abortedBy     error // after which the server accepts only a rollback; kept until the owner ends the savepoint
	statements    int   // counted for checkSnapshot
}

// InTxPrefix and a number, 1 for the outermost savepoint, name the savepoint of an inbox.InTx.
const InTxPrefix = "inbox_intx_"

func (sp *savepoint) name() string {
	if sp.inTx {
		return InTxPrefix + strconv.Itoa(sp.number)
	}

	return "inbox_" + strconv.Itoa(sp.number)
}

func (sp *savepoint) contains(inner *savepoint) bool {
	return inner != nil && (inner == sp || sp.contains(inner.parent))
}

// Begin begins a nested transaction, which is rolled back if ctx ends first. It fails if level is stricter than the
// isolation level of the real transaction.
func (sc *Scope) Begin(ctx context.Context, level sql.IsolationLevel) (*Scope, error) {
	if level != sql.LevelDefault {
		if err := sc.Use(ctx, func() error { return sc.session.checkIsolation(level) }); err != nil {
			return nil, err
		}
	}

	return sc.begin(&savepoint{ctx: ctx, parent: sc.savepoint, ofUser: true})
}

// BeginInTx begins the savepoint of an inbox.InTx.
func (sc *Scope) BeginInTx() (*Scope, error) {
	return sc.begin(&savepoint{ctx: context.Background(), inTx: true, wrote: true})
}

func (sc *Scope) begin(sp *savepoint) (*Scope, error) {
	s := sc.session

	if err := s.lock(); err != nil {
		return nil, err
	}
	defer s.mu.Unlock()

	if err := sc.awaitTurn(sp.ctx, sp.inTx); err != nil {
		return nil, err
	}

	if sp.inTx {
		sc.noteWrite()
	}

	if err := s.push(sp); err != nil {
		return nil, err
	}

	return &Scope{session: s, handler: sc.handler, savepoint: sp}, nil
}

// isolationReader is a dialect with several isolation levels. All transactions of other dialects are serializable.
type isolationReader interface {
	WeakestIsolation() sql.IsolationLevel
	DefaultIsolation(ctx context.Context, tx *store.Tx) (sql.IsolationLevel, error)
}

func (s *Session) readIsolation() (err error) {
	if dialect, ok := s.dialect.(isolationReader); ok && s.isolation == sql.LevelDefault {
		if s.isolation, err = dialect.DefaultIsolation(s.ctx, s.tx); err != nil {
			return fmt.Errorf("inbox: reading the isolation level: %w", err)
		}
	}

	return nil
}

func (s *Session) checkIsolation(wanted sql.IsolationLevel) error {
	if dialect, ok := s.dialect.(isolationReader); !ok || wanted <= dialect.WeakestIsolation() {
		return nil
	}

	if err := s.readIsolation(); err != nil || wanted <= s.isolation {
		return err
	}

	if s.adapted { // the inbox has lowered the level, and can raise it again
		s.failForRetry(&IsolationError{Needed: sql.LevelSerializable})

		return ErrMustRetry
	}

	return fmt.Errorf("inbox: BeginTx asks for isolation level %s, but the handler's transaction runs at %s; "+
		"raise it for this handler with inbox.WithConsumerTxOptions, or for all with inbox.WithTxOptions", wanted, s.isolation)
}

// Commit keeps the writes of a nested transaction. If it fails, they are undone.
func (sc *Scope) Commit() error { return sc.end(sc.session.commit, ErrRolledBack) }

// Rollback undoes the writes of a nested transaction. If that is impossible, the session fails.
func (sc *Scope) Rollback() error { return sc.end(sc.session.rollBack, nil) }

// end returns ifAborted if a failed statement has left only a rollback.
func (sc *Scope) end(end func(*savepoint) error, ifAborted error) error {
	s := sc.session

	if err := s.lock(); err != nil {
		return err
	}
	defer s.mu.Unlock()

	if !sc.handler.Open() {
		return ErrEnded
	}

	sp := sc.savepoint

	if s.rollBackCanceled(); !sp.ended {
		s.bufferResult()
	}

	aborted := sp.abortedBy != nil
	sp.abortedBy = nil

	switch {
	case aborted && sp.ended: // by awaitTurn
		return ifAborted
	case aborted:
		return cmp.Or(s.rollBack(sp), ifAborted)
	case sp.ended:
		return sql.ErrTxDone
	default:
		return end(sp)
	}
}

// noteWrite marks the savepoints whose rollback would undo a write that a pool would keep.
func (sc *Scope) noteWrite() {
	own := sc.savepoint

	for _, sp := range sc.session.savepoints {
		switch {
		case sp.contains(own):
			sp.wrote = true
		case !sp.inTx, own != nil && own.number < sp.number, sp.goroutine != sc.session.goroutine():
			sp.foreignWrites = true
		}
	}
}

func (s *Session) innermost() *savepoint {
	if len(s.savepoints) == 0 {
		return nil
	}

	return s.savepoints[len(s.savepoints)-1]
}

// usersTransaction returns the outermost open savepoint of a BeginTx, or nil.
func (s *Session) usersTransaction() *savepoint {
	if i := slices.IndexFunc(s.savepoints, func(sp *savepoint) bool { return sp.ofUser }); i >= 0 {
		return s.savepoints[i]
	}

	return nil
}

func (s *Session) push(sp *savepoint) error {
	sp.number, sp.goroutine = 1, s.goroutine()

	for _, outer := range s.savepoints {
		sp.number = outer.number + 1

		if outer.inTx && outer.goroutine != sp.goroutine { // it can write at any time, unseen
			sp.foreignWrites = true
		}
	}

	if err := s.set(sp); err != nil {
		return err
	}

	s.savepoints = append(s.savepoints, sp)
	s.noteUse()

	return nil
}

func (s *Session) commit(sp *savepoint) error {
	err := s.refusal()
	if err == nil {
		err = s.clearStaging(sp)
	}

	if err == nil {
		err = s.release(sp, false)
	}

	if err != nil {
		return errors.Join(err, s.rollBack(sp))
	}

	s.remove(sp)

	return nil
}

// release frees the savepoint's resources on the server, unless that would also end savepoints that began later. The
// savepoint is empty after a rollback to it.
func (s *Session) release(sp *savepoint, empty bool) error {
	if sp.omitted || sp != s.innermost() || s.keepAsSpare(sp, empty) {
		return nil
	}

	return s.send("RELEASE SAVEPOINT ", sp)
}

func (s *Session) rollBack(sp *savepoint) error {
	defer s.remove(sp)

	if err := s.noteRollback(sp); err != nil || sp.omitted {
		return err
	}

	if sp.foreignWrites || sp != s.innermost() {
		if !sp.wrote && s.release(sp, false) == nil { // there is nothing to undo
			return nil
		}

		s.fail(errOverlap)

		return s.refusal()
	}

	err := s.send("ROLLBACK TO SAVEPOINT ", sp)
	if err == nil {
		s.abortedBy = nil
		err = s.release(sp, true)
	}

	if err != nil {
		return s.failAndRollBack(fmt.Errorf("inbox: rolling back to a savepoint: %w", err))
	}

	return nil
}

// rollBackCanceled rolls back the savepoints whose context has ended. database/sql does so too, but in a goroutine that
// the handler's next statement could overtake.
func (s *Session) rollBackCanceled() {
	for sp := s.innermost(); sp != nil && sp.ctx.Err() != nil; sp = s.innermost() {
		s.bufferResult()
		_ = s.rollBack(sp) // a failed rollback fails the session
	}
}

func (s *Session) remove(sp *savepoint) {
	sp.ended = true
	s.savepoints = slices.DeleteFunc(s.savepoints, func(open *savepoint) bool { return open == sp })
	s.noteUse()
	s.wakeWaiters()
}

func (s *Session) send(command string, sp *savepoint) error { return s.execOwn(command + sp.name()) }

// Checkpoint sets a savepoint and returns a function that undoes all work since, on any goroutine. Unlike a nested
// transaction, a checkpoint needs no end: it lasts until the transaction ends or its level is used again.
func (s *Session) Checkpoint(level int) (restore func() error, err error) {
	name := "inbox_checkpoint_" + strconv.Itoa(level)

	send := func(command string) error {
		s.mu.Lock()
		defer s.mu.Unlock()

		s.bufferResult()

		if s.rollBackCanceled(); s.failure != nil {
			return s.refusal()
		}

		s.tx.TakeSpare() // its release would end a later checkpoint, and the rollback to an earlier checkpoint ends it

		if err := s.execOwn(command + name); err != nil {
			return err
		}

		s.abortedBy = nil

		return nil
	}

	if err := send("SAVEPOINT "); err != nil {
		return nil, err
	}

	return func() error { return send("ROLLBACK TO SAVEPOINT ") }, nil
}
