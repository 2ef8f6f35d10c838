package sqltext

import "strings"

// Access is how a text reaches the rows of MySQL's InnoDB. At REPEATABLE READ, a query without locks reads the
// transaction's snapshot, whereas writes and locking reads act on current rows. Triggers and the definitions of views
// are not in the text.
type Access uint8

// The kinds of access.
const (
	UnknownAccess Access = iota // a procedure, DDL, several statements, or text that is not understood
	NoAccess                    // such as SET, SAVEPOINT or SELECT 1
	SnapshotRead                // a query without locks
	ValuesInsert                // an INSERT or REPLACE of given values
	RowWrite                    // an UPDATE or DELETE by the column "id", or the call of a session lock
	KeyedWrite                  // another UPDATE or DELETE of one table, see [searchCheck]
	CurrentAccess               // a locking read, or any other UPDATE or DELETE
	MixedAccess                 // may both read the snapshot and lock, through a subquery or a stored function
)

// rowlessVerbs begin the statements that reach no rows unless a further clause or a function call does.
var rowlessVerbs = strings.Fields(`do release savepoint select set show signal use with`)

// accessCheck finds the [Access]. add collects facts from the tokens, and result concludes from them. For example:
//
//	SELECT a FROM t                  SnapshotRead
//	SELECT a FROM t FOR UPDATE       CurrentAccess
//	INSERT INTO t VALUES (1)         ValuesInsert
//	INSERT INTO t SELECT a FROM u    MixedAccess
//	UPDATE t SET a = 1 WHERE id = 2  RowWrite
//	CALL p()                         UnknownAccess
type accessCheck struct {
	verb, second, previous token // the first two tokens of the statement, and the latest token
	search                 searchCheck

	queries     int  // SELECT and TABLE clauses
	hasValues   bool // an INSERT is past its table and columns, where a name before a parenthesis is no call
	mayHideRead bool // a stored function or a partial lock may read the snapshot
	writes      bool // the text has an UPDATE or DELETE, perhaps after WITH
	refuted     bool // the text is ambiguous, or has several statements
}

func (c *accessCheck) add(t token) {
	previous := c.previous
	c.previous = t

	switch {
	case t == ambiguous, t == "#", previous == ";": // # begins a comment on MySQL only
		c.refuted = true
	case c.verb == "" && t != "(":
		c.verb = t
	case c.second == "" && c.verb != "":
		c.second = t
	}

	if c.verb.is("update") || c.verb.is("delete") {
		c.search.add(t)
	}

	switch {
	case t.is("select"), t.is("table") && !previous.is("temporary"):
		c.queries++
	case t.is("values"), t.is("value"), t.is("set"):
		c.hasValues = true
	case t.is("update") && !previous.is("for"), t.is("delete"):
		c.writes = true
	case t.is("of") && (previous.is("update") || previous.is("share")): // FOR UPDATE OF locks only some tables
		c.mayHideRead = true
	case t == "(" && previous.isName() && !c.isInTableHead(): // a function call
		c.mayHideRead = c.mayHideRead || !isBuiltIn(previous)
	}
}

// isInTableHead reports whether the text so far is the head of an INSERT or a CREATE TEMPORARY TABLE. There, a name
// before a parenthesis is not a function call.
func (c *accessCheck) isInTableHead() bool {
	return !c.hasValues && (c.inserts() || c.second.is("temporary"))
}

func isBuiltIn(function token) bool {
	return function.isAny(harmlessCalls) || function.isAny(lockCalls) || function.isAny(unlockCalls)
}

func (c *accessCheck) inserts() bool { return c.verb.is("insert") || c.verb.is("replace") }

// isKnown reports whether the text is a single statement that runs no other statements, and that does not end the
// transaction.
func (c *accessCheck) isKnown() bool {
	switch verb := c.verb; {
	case c.refuted:
		return false
	case verb.is("create"), verb.is("drop"):
		return c.second.is("temporary")
	case verb.is("rollback"):
		return c.second.is("to")
	case verb.is("set"):
		return !c.second.is("statement") // MariaDB's prefix for any other statement
	default:
		return verb.isAny(rowlessVerbs) || c.inserts() || verb.is("update") || verb.is("delete")
	}
}

func (c *accessCheck) result(e Effects) Access {
	// current says that the statement acts on current rows or takes or releases a lock.
	current := c.inserts() || c.writes || e.LocksRows || e.TakesLock || e.ReleasesLock

	subqueries := c.queries
	if c.verb.is("select") {
		subqueries--
	}

	switch {
	case !c.isKnown():
		return UnknownAccess
	case !c.mayHideRead && !current && e.ReadsTable:
		return SnapshotRead
	case c.mayHideRead, subqueries > 0, e.ReadsTable && !e.LocksRows:
		return MixedAccess
	case c.inserts():
		return ValuesInsert
	case c.verb.is("update"), c.verb.is("delete"):
		return c.search.result()
	case c.writes, e.LocksRows:
		return CurrentAccess
	case current: // only session locks remain
		return RowWrite
	default:
		return NoAccess
	}
}
