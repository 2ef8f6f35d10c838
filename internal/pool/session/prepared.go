package session

import (
	"context"
	"database/sql"
)

// maxStmts limits a transaction's prepared statements, because MySQL limits their number for the whole server.
const maxStmts = 16

// Stmt returns the transaction's prepared statement for a query, or nil. Only functions that are passed to the scope's
// methods may call it, and use its result.
func (sc *Scope) Stmt(query string) *sql.Stmt { return sc.session.stmts[query] }

// RenewStmt prepares a new statement for [Scope.Stmt], which the end of the transaction closes. Only functions that are
// passed to the scope's methods may call it.
func (sc *Scope) RenewStmt(ctx context.Context, query string) error {
	s := sc.session
	s.closeStmt(query)

	for other := range s.stmts {
		if len(s.stmts) >= maxStmts {
			s.closeStmt(other)
		}
	}

	prepared, err := s.tx.SQL.PrepareContext(ctx, query) //nolint:sqlclosecheck // see above
	if err != nil {
		return err
	}

	if s.stmts == nil {
		s.stmts = make(map[string]*sql.Stmt)
	}

	s.stmts[query] = prepared

	return nil
}

func (s *Session) closeStmt(query string) {
	if prepared := s.stmts[query]; prepared != nil {
		delete(s.stmts, query)
		_ = prepared.Close() // the next statement reports a broken connection
	}
}
