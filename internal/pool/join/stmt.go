package join

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
)

// stmt is a statement of a virtual connection. Each execution is routed by its own context. It uses a real prepared
// statement if the destination has one, and otherwise sends its text.
type stmt struct {
	conn       *conn
	query      string
	parsed     sqltext.Statement // see parse
	onPool     *poolStmt         // or nil
	preparedIn int               // conn.uses at that time
}

// parse parses the text on first use. A statement that goes straight to the pool is never parsed.
func (s *stmt) parse() *sqltext.Statement {
	if s.parsed.Text != s.query {
		s.parsed = sqltext.Parse(s.query)
	}

	return &s.parsed
}

// poolStmt is a statement that is prepared on the real pool, and shared by all virtual connections.
type poolStmt struct {
	stmt  *sql.Stmt
	users int
}

func (c *conn) Prepare(query string) (driver.Stmt, error) {
	return c.PrepareContext(context.Background(), query)
}

func (c *conn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	route, err := c.route(ctx)
	if err != nil {
		return nil, err
	}

	s := &stmt{conn: c, query: query, onPool: c.driver.share(query, nil), preparedIn: c.uses}

	switch {
	case s.onPool != nil:
	case c.tx != nil: // the statement may have state, as lib/pq's COPY does
		if err := c.tx.prepare(ctx, s); err != nil {
			return nil, err
		}
	case route.Scope == nil && route.Bypass == nil && c.real == nil: // otherwise the caller may hold the pool's only connection
		prepared, err := c.driver.pool.PrepareContext(ctx, query) // unshare closes it
		if err != nil {
			return nil, err
		}

		s.onPool = c.driver.share(query, prepared)
	default:
		if err := s.validate(ctx, route); err != nil {
			return nil, err
		}
	}

	return s, nil
}

// validate has the server parse the statement. The real statement is not kept, because the connection is only borrowed.
func (s *stmt) validate(ctx context.Context, route Route) error {
	closeAtOnce := func(prepared *sql.Stmt, err error) error {
		if err != nil {
			return err
		}

		return prepared.Close()
	}

	if c := s.conn; route.Scope == nil {
		return c.onReal(ctx, route, func() error { return closeAtOnce(c.real.PrepareContext(ctx, s.query)) })
	}

	return route.Scope.Prepare(ctx, func() error { return closeAtOnce(route.Scope.Tx().SQL.PrepareContext(ctx, s.query)) })
}

// share adds a user to the pool's statement for query, if there is any. A non-nil prepared becomes that statement.
func (d *Driver) share(query string, prepared *sql.Stmt) *poolStmt {
	d.mu.Lock()
	defer d.mu.Unlock()

	if prepared != nil {
		d.prepared[query] = &poolStmt{stmt: prepared}
	}

	shared := d.prepared[query]
	if shared != nil {
		shared.users++
	}

	return shared
}

func (d *Driver) unshare(query string, shared *poolStmt) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if shared.users--; shared.users > 0 {
		return
	}

	if d.prepared[query] == shared {
		delete(d.prepared, query)
	}

	// Close waits for busy real connections, and the caller may hold the lock of the virtual pool, which all handlers need.
	go func() { _ = shared.stmt.Close() }()
}

func (s *stmt) Close() error {
	if s.onPool != nil {
		s.conn.driver.unshare(s.query, s.onPool)
	}

	if s.conn.tx != nil {
		return s.conn.tx.closeStmt(s)
	}

	return nil
}

func (s *stmt) ExecContext(ctx context.Context, args []driver.NamedValue) (result driver.Result, err error) {
	route, err := s.conn.route(ctx)
	if err != nil {
		return nil, err
	}

	if route.ReportsWrites() && !s.parse().PlainRead {
		route.ReportWrite()
	}

	send := func() error {
		return s.run(ctx, route, func(r runner) (err error) {
			result, err = r.ExecContext(ctx, s.query, arguments(args)...)
			if err == nil && route.Scope != nil && changedNothing(result) {
				route.Scope.NoteNoRows()
			}

			return err
		})
	}

	if route.Scope == nil {
		err = send()
	} else {
		err = s.conn.joined(s.parse(), func() error { return route.Scope.Exec(ctx, s.parse(), send) })
	}

	return result, err
}

func changedNothing(result sql.Result) bool {
	changed, err := result.RowsAffected()

	return changed == 0 && err == nil
}

func (s *stmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	route, err := s.conn.route(ctx)
	if err != nil {
		return nil, err
	}

	if route.ReportsWrites() && !s.parse().PlainRead {
		route.ReportWrite()
	}

	result := &rows{}
	send := func(ctx context.Context) error {
		return s.run(ctx, route, func(r runner) (err error) {
			if result.source, err = r.QueryContext(ctx, s.query, arguments(args)...); err != nil { //nolint:rowserrcheck // see rows.Discard
				return err
			}

			return result.open()
		})
	}

	if route.Scope == nil {
		err = send(ctx)
	} else {
		err = s.conn.joined(s.parse(), func() (err error) {
			result.cursor, err = route.Scope.Query(ctx, s.parse(), arguments(args), result, send)

			return err
		})
	}

	if err != nil {
		return nil, err
	}

	return result, nil
}

// run calls fn with the statement's destination.
func (s *stmt) run(ctx context.Context, route Route, fn func(runner) error) error {
	c := s.conn

	if route.Bypass != nil {
		unwatched := fn
		fn = func(r runner) error {
			return route.Bypass.WatchConn(ctx, c.real, c.backend, s.parse().PlainRead, func() error { return unwatched(r) })
		}
	}

	switch {
	case c.tx != nil && c.tx.prepared[s] != nil:
		return fn(preparedRunner{c.tx.prepared[s]})
	case c.tx != nil:
		return fn(s.runnerIn(ctx, c.tx.real))
	case route.Scope != nil:
		return fn(s.runnerIn(ctx, route.Scope.Tx().SQL.Tx))
	case s.onPool != nil && s.preparedIn != c.uses && route.Bypass == nil: // so it is not the statement of a sql.Conn, and any connection will do
		return fn(preparedRunner{s.onPool.stmt})
	default:
		return c.onReal(ctx, route, func() error { return fn(c.real) })
	}
}

func (s *stmt) runnerIn(ctx context.Context, tx *sql.Tx) runner {
	if s.onPool == nil {
		return tx
	}

	return preparedRunner{tx.StmtContext(ctx, s.onPool.stmt)} // closed with the transaction
}

var errNoContext = errors.New("inbox: the driver was called without a context") // which database/sql never does

func (*stmt) NumInput() int                              { return -1 }
func (*stmt) Exec([]driver.Value) (driver.Result, error) { return nil, errNoContext }
func (*stmt) Query([]driver.Value) (driver.Rows, error)  { return nil, errNoContext }

type preparedRunner struct{ stmt *sql.Stmt }

func (p preparedRunner) ExecContext(ctx context.Context, _ string, args ...any) (sql.Result, error) {
	return p.stmt.ExecContext(ctx, args...)
}

func (p preparedRunner) QueryContext(ctx context.Context, _ string, args ...any) (*sql.Rows, error) {
	return p.stmt.QueryContext(ctx, args...)
}

// arguments returns the arguments as the user passed them.
func arguments(named []driver.NamedValue) []any {
	args := make([]any, len(named))

	for i, arg := range named {
		if args[i] = arg.Value; arg.Name != "" {
			args[i] = sql.Named(arg.Name, arg.Value)
		}
	}

	return args
}
