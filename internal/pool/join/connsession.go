package join

import (
	"github.com/watermill-inbox/inbox/internal/pool/session"
	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
)

// connSession tracks a virtual connection's statements in a handler's transaction, until the connection returns to the
// virtual pool. Only a sql.Conn has several statements in that time. Its user expects them to share a database session,
// and may change that session and change it back.
//
// connSession has two jobs:
//
//   - steer keeps the later statements on the handler's connection, even if they lack the handler's context.
//   - It keeps a change from reaching the pool's next user. For example, the user sends SET foreign_key_checks = 0, an
//     INSERT, and SET foreign_key_checks = 1. beforeJoined counts the first statement as a leftover of the transaction.
//     If the others succeed, end removes that leftover. If one of them fails, the leftover stays, and the real
//     connection is closed after the transaction.
type connSession struct {
	scope   *session.Scope // nil before the first statement that joins a handler
	sticks  bool           // a statement has had the handler's context, see steer
	changed bool           // a statement may have changed the session, and is counted in store.Tx.Leftovers
	failed  bool           // a later statement has failed, and may have been meant to undo the change
}

// steer remembers the scope of a statement that joins a handler's transaction. It sends a later statement without a
// handler's context to the same scope while that handler runs. It keeps a route that asks for the pool on purpose, or
// that reports writes. An auto-joined statement does not steer others, because web requests may share its sql.Conn.
func (cs *connSession) steer(route Route) Route {
	switch {
	case route.Scope != nil && (cs.scope == nil || cs.scope.Tx() != route.Scope.Tx()): // a new transaction
		*cs = connSession{scope: route.Scope, sticks: !route.AutoJoined}
	case route.Scope != nil: // the same transaction, perhaps in another scope
		cs.scope = route.Scope
		cs.sticks = cs.sticks || !route.AutoJoined
	case cs.sticks && cs.scope.IsOpen() && !route.Detached && route.OnWrite == nil: // the context is missing
		return Route{Scope: cs.scope}
	}

	return route
}

// beforeJoined is called before a statement in a handler's transaction. The first statement that may write counts as a
// change to the database session (see [connSession]), and any later statement may be meant to undo that change.
// beforeJoined reports whether this is such a later statement. If so, the caller passes the statement's error to
// [connSession.noteResult].
func (c *conn) beforeJoined(query *sqltext.Statement) (mayUndo bool) {
	if c.tx != nil {
		return false
	}

	mayUndo = c.session.changed
	if !mayUndo && !query.PlainRead {
		c.session.noteChange()
	}

	return mayUndo
}

func (cs *connSession) noteChange() {
	cs.changed = true
	cs.scope.Tx().Leftovers.Add(1)
}

func (cs *connSession) noteResult(err error) {
	if cs.changed && err != nil {
		cs.failed = true
	}
}

// end is called when the connection returns to the virtual pool. It assumes that the user has undone any change, unless
// a statement has failed. After such a failure, the change stays in store.Tx.Leftovers. The real connection is then
// closed after the transaction, instead of passing its state to the pool's next user.
func (cs *connSession) end() {
	if cs.changed && !cs.failed {
		cs.scope.Tx().Leftovers.Add(-1)
	}

	*cs = connSession{}
}
