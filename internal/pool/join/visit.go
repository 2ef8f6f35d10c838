package join

import (
	"github.com/watermill-inbox/inbox/internal/pool/session"
	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
)

// connSession is the use of a handler's transaction by a virtual connection, until that returns to its pool. Only a sql.Conn has
// several statements in one visit, and its user expects them to share a session.
type connSession struct {
	scope  *session.Scope // nil before the first statement that joins
	pinned bool           // a statement may have changed the session
	failed bool           // a later statement has failed, and may have been the attempt to undo the change
}

// steer keeps a statement without a handler's context in the session of its predecessors.
func (v *connSession) steer(route Route) Route {
	switch {
	case route.Scope != nil && (v.scope == nil || v.scope.Tx() != route.Scope.Tx()):
		*v = connSession{scope: route.Scope}
	case route.Scope != nil:
		v.scope = route.Scope
	case v.scope != nil && v.scope.IsOpen() && !route.Detached && route.OnWrite == nil:
		return Route{Scope: v.scope}
	}

	return route
}

// begin precedes a statement that joins, and returns a function for its result.
func (v *connSession) begin(query *sqltext.Statement) (end func(err error)) {
	if v.pinned {
		return v.note
	}

	if !query.PlainRead {
		v.pinned = true
		v.scope.Tx().Leftovers.Add(1)
	}

	return func(error) {}
}

func (v *connSession) note(err error) { v.failed = v.failed || v.pinned && err != nil }

// end keeps the pin after a failure, so that the real connection is closed instead of passing its state to the next user.
func (v *connSession) end() {
	if v.pinned && !v.failed {
		v.scope.Tx().Leftovers.Add(-1)
	}

	*v = connSession{}
}
