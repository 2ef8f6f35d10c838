package session

import (
	"slices"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
)

// On PostgreSQL, a temporary table can be declared to be emptied or dropped at each commit. A handler's transactions
// are only savepoints, whose release does neither, so the next transaction would find the rows of the previous
// transaction. noteStaging therefore remembers such tables, and clearStaging does what the commit would have done.

// stager is a dialect with temporary tables that a commit empties or drops.
type stager interface {
	// ClearStaging returns a statement that does to a table what a commit would do. The table need not exist.
	ClearStaging(table string, drop bool) string
}

// noteStaging remembers the temporary tables that the commit of a nested transaction must clear. The server's catalogue
// does not record ON COMMIT, so only the statement's text tells. A table with ON COMMIT DROP counts only if a nested
// transaction creates it.
func (sc *Scope) noteStaging(tables []sqltext.Staging) {
	s := sc.session

	for _, table := range tables {
		needsClearing := !table.Dropped || sc.savepoint != nil
		if needsClearing && !slices.Contains(s.staging, table) {
			s.staging = append(s.staging, table)
		}
	}
}

// clearStaging empties or drops the temporary tables before the commit of a nested transaction. It does nothing while
// another transaction of the user is open, which may still need its rows.
func (s *Session) clearStaging(sp *savepoint) error {
	dialect, ok := s.dialect.(stager)
	if !ok || !sp.ofBeginTx {
		return nil
	}

	isOnlyOpenTx := sp == s.outermostBeginTx() && sp == s.innermost()
	if !isOnlyOpenTx {
		return nil
	}

	for _, table := range s.staging {
		if err := s.execOwn(dialect.ClearStaging(table.Name, table.Dropped)); err != nil {
			return err
		}
	}

	s.staging = slices.DeleteFunc(s.staging, func(table sqltext.Staging) bool { return table.Dropped })

	return nil
}
