package bridge

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/pool/session"
)

// SetUp prepares a handler's connection as the client's pool would for a statement or a transaction with this context.
// It may call [Scope.Raw].
type SetUp func(ctx context.Context, scope *Scope) error

// ErrRefusedConn is the error of a [SetUp] that asks for another connection.
var ErrRefusedConn = session.ErrRefusedConn

// WithSetUp returns a router that asks find for a [SetUp] before a statement or a transaction joins a handler. If find
// returns nil, the pool's set-up cannot run in a transaction, and the inbox warns.
func (r Router) WithSetUp(find func(ctx context.Context) (SetUp, error)) Router {
	r.findSetUp = find

	return r
}

// setUp returns a handler's scope with the router's set-up. The statements of a transaction inherit the set-up of its
// beginning instead.
func (r Router) setUp(ctx context.Context, scope *session.Scope) (*session.Scope, error) {
	if r.findSetUp == nil {
		return scope, nil
	}

	setUp, err := r.findSetUp(ctx)
	if err != nil {
		return nil, err
	}

	if setUp == nil {
		scope.NoteMissingSetUp()

		return scope, nil
	}

	return scope.WithSetUp(func(current context.Context, sc *session.Scope) error {
		if ctx.Err() == nil {
			return setUp(ctx, &Scope{sc})
		}

		// A transaction of pgx outlives the context of its beginning.
		lasting, cancel := context.WithCancel(context.WithoutCancel(ctx))
		defer cancel()
		defer context.AfterFunc(current, cancel)()

		return setUp(lasting, &Scope{sc})
	}), nil
}
