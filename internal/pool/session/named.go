package session

import (
	"slices"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
)

// A repository can send SAVEPOINT inside its own transaction, as GORM does for a nested Transaction. The rollback to
// such a named savepoint also undoes the foreign writes since then, see savepoint.go, so it gets the same refusal.

// namedSavepoint is a savepoint that the user's own statement has set.
type namedSavepoint struct {
	name          string
	foreignWrites bool // its rollback may also undo writes from outside its transaction
}

// checkNamedSavepoints is called before each statement. It follows the named savepoints of the scope's transaction, and
// fails the session if the statement would undo a foreign write.
func (sc *Scope) checkNamedSavepoints(steps []sqltext.SavepointStep) error {
	sp := sc.savepoint
	if sp == nil || !sp.ofBeginTx {
		return nil
	}

	for _, step := range steps {
		i := sp.findNamed(step.Name)

		switch {
		case step.Action == sqltext.SetSavepoint:
			sp.named = append(sp.named, namedSavepoint{name: step.Name})
		case i < 0: // the server refuses an unknown name
		case step.Action == sqltext.ReleaseSavepoint:
			sp.named = sp.named[:i]
		case sp.named[i].foreignWrites:
			sc.session.fail(errOverlap)

			return sc.session.handlerError()
		default:
			sp.named = sp.named[:i+1]
		}
	}

	return nil
}

// findNamed returns the index of the newest savepoint with a name, or -1.
func (sp *savepoint) findNamed(name string) int {
	for i, named := range slices.Backward(sp.named) {
		if named.name == name {
			return i
		}
	}

	return -1
}

// noteForeignWrite records a write from outside the savepoint's scope.
func (sp *savepoint) noteForeignWrite() {
	sp.foreignWrites = true

	for i := range sp.named {
		sp.named[i].foreignWrites = true
	}
}
