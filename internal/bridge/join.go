package bridge

import (
	"cmp"
	"context"
	"database/sql"

	"github.com/watermill-inbox/inbox/internal/join"
	"github.com/watermill-inbox/inbox/internal/session"
	"github.com/watermill-inbox/inbox/internal/sqltext"
)

// OutermostInTx is the name of the savepoint of an inbox.InTx that is not inside another savepoint.
const OutermostInTx = session.InTxPrefix + "1"

// IsPlainRead reports whether a statement only reads. In doubt it returns false.
func IsPlainRead(query string) bool { return sqltext.IsPlainRead(query) }

// Router routes statements as Inbox.DB does, for clients that do not use database/sql.
type Router struct {
	driver *join.Driver
	outer  *join.Route // of the caller's own transaction, or nil
}

// NewRouter returns the router of db, which must be the result of Inbox.DB.
func NewRouter(db *sql.DB) Router { return Router{driver: db.Driver().(*join.Driver)} }

// Scope returns the transaction that a statement joins, or nil if the statement belongs on the pool.
func (r Router) Scope(ctx context.Context, query string) (*Scope, error) {
	scope, err := r.driver.ScopeFor(ctx, query, r.outer)
	if scope == nil {
		return nil, err
	}

	return &Scope{scope}, nil
}

// Begin returns the router for a new transaction of the caller, and the savepoint that stands for it. The savepoint
// outlives ctx. If it is nil, the caller has to begin a real transaction.
func (r Router) Begin(ctx context.Context, level sql.IsolationLevel) (inner Router, savepoint *Scope, err error) {
	var route join.Route

	if r.outer != nil {
		route = *r.outer
	} else {
		route, err = r.driver.Route(ctx)
	}

	if err = cmp.Or(err, ctx.Err()); err == nil && route.Scope != nil {
		route.Scope, err = route.Scope.Begin(context.WithoutCancel(ctx), level)
		savepoint = &Scope{route.Scope}
	}

	if err != nil {
		return Router{}, nil, err
	}

	return Router{driver: r.driver, outer: &route}, savepoint, nil
}

// Scope is serialised access to a handler's transaction, or to a savepoint in it.
type Scope struct{ scope *session.Scope }

// Exec calls send, which runs query, when the connection is free.
func (s *Scope) Exec(ctx context.Context, query string, send func() error) error {
	return s.scope.Exec(ctx, query, send)
}

// Result is the result of a query. Both methods free the connection, and return the query's error.
type Result interface {
	// Buffer reads the remaining rows into memory.
	Buffer() error
	// Discard drops the remaining rows.
	Discard() error
}

// Cursor guards a [Result].
type Cursor interface {
	// Read calls read with exclusive use of the result. read reports whether the result has freed the connection.
	Read(read func() (done bool, err error)) error
}

// Query calls send, which runs query and opens result, when the connection is free.
func (s *Scope) Query(ctx context.Context, query string, result Result, send func(context.Context) error) (Cursor, error) {
	cursor, err := s.scope.Query(ctx, query, result, send)
	if err != nil {
		return nil, err
	}

	return cursor, nil
}

// Locked calls fn while nobody else uses the connection. fn must not send anything.
func (s *Scope) Locked(fn func() error) error { return s.scope.Locked(fn) }

// Raw calls fn with the driver's connection. Only functions that the scope or its cursors call may use it.
func (s *Scope) Raw(fn func(driverConn any) error) error { return s.scope.Tx().Raw(fn) }

// EnterCallback declares that the running statement waits for the calling goroutine, until leave is called.
func (s *Scope) EnterCallback() (leave func()) { return s.scope.EnterCallback() }

// Commit keeps the writes of a savepoint.
func (s *Scope) Commit() error { return s.scope.Commit() }

// Rollback undoes the writes of a savepoint.
func (s *Scope) Rollback() error { return s.scope.Rollback() }
