package sqltext

import "strings"

// Effects are the properties of a statement that matter when it shares a transaction. Each is false if in doubt.
type Effects struct {
	ReadsTable bool // it is a query with FROM
	LocksRows  bool // FOR UPDATE, FOR SHARE, their KEY variants, or LOCK IN SHARE MODE
	MayCommit  bool // it commits on some server, as DDL and procedures can on MySQL
	IsUnusual  bool // its verb is not known to keep MySQL's transaction open; this effect is true if in doubt
	Commits    bool // it commits on every server that accepts it: COMMIT or END

	// Session locks, such as pg_advisory_lock and GET_LOCK, outlast transactions.
	TakesLock    bool
	ReleasesLock bool

	ChangesSession bool // SET, USE or CREATE TEMPORARY, but not SET LOCAL

	Staging []Staging
}

// Staging is a temporary table that a statement creates with PostgreSQL's ON COMMIT DELETE ROWS or ON COMMIT DROP.
type Staging struct {
	Name    string // as written, without a schema
	Dropped bool   // a commit drops the table instead of emptying it
}

var (
	lockCalls = strings.Fields(`get_lock pg_advisory_lock pg_advisory_lock_shared pg_try_advisory_lock
		pg_try_advisory_lock_shared`)
	unlockCalls = strings.Fields(`release_lock release_all_locks pg_advisory_unlock pg_advisory_unlock_shared
		pg_advisory_unlock_all`)
	// commitVerbs begin the statements that may commit, see Effects.MayCommit.
	commitVerbs = strings.Fields(`alter analyze begin call commit create drop end execute flush grant lock optimize
		rename revoke start truncate unlock`)
	// usualVerbs never commit on MySQL, unless SET has one of the committingSettings.
	usualVerbs = strings.Fields(`delete desc describe do explain get insert release replace rollback savepoint select
		set show table update use values with`)
	committingSettings = []string{"autocommit", "password", "role", "statement", string(ambiguous)}

	beforeName = []string{"table", "if", "not", "exists", "pg_temp."} // the words that may precede a new table's name
)

// effectsCheck finds the [Effects]. It recognises each effect by a token, the two tokens before it, and the verb.
type effectsCheck struct {
	found Effects

	verb, table              token // the current statement's first word, and the table that it creates
	beforePrevious, previous token // the last two tokens
}

func (c *effectsCheck) add(t token) {
	e := &c.found
	verb := c.verb
	beforePrevious := c.beforePrevious
	previous := c.previous
	c.beforePrevious = previous
	c.previous = t

	e.IsUnusual = e.IsUnusual || verb.is("set") && t.unqualified().isAny(committingSettings)

	switch {
	case t == ";":
		c.verb = ""
		c.table = ""
	case verb == "" && t != "(":
		c.verb = t
		e.MayCommit = e.MayCommit || t.isAny(commitVerbs)
		e.IsUnusual = e.IsUnusual || !t.isAny(usualVerbs)
		e.Commits = e.Commits || t.is("commit") || t.is("end")
	case previous == verb && (verb.is("set") || verb.is("use")): // t is the second word
		e.ChangesSession = e.ChangesSession || !t.is("local")
	case t == "(":
		function := previous.unqualified()
		e.TakesLock = e.TakesLock || function.isAny(lockCalls)
		e.ReleasesLock = e.ReleasesLock || function.isAny(unlockCalls)
	case t.is("from"):
		e.ReadsTable = e.ReadsTable || verb.is("select") || verb.is("with")
	case endsLockClause(beforePrevious, previous, t):
		e.LocksRows = true
	case !verb.is("create"): // the remaining cases concern only CREATE
	case previous == verb && t.is("temporary"):
		e.ChangesSession = true
	case c.table == "" && previous.isAny(beforeName) && !t.isAny(beforeName):
		c.table = t.unqualified()
	case beforePrevious.is("on") && previous.is("commit") && (t.is("delete") || t.is("drop")):
		e.Staging = append(e.Staging, Staging{Name: string(c.table), Dropped: t.is("drop")})
	}
}

// endsLockClause reports whether three consecutive tokens end with a clause that locks rows.
func endsLockClause(first, second, last token) bool {
	switch {
	case second.is("share"): // LOCK IN SHARE MODE
		return last.is("mode")
	case second.is("for"), // FOR UPDATE, FOR SHARE
		second.is("key") && (first.is("for") || first.is("no")): // FOR KEY SHARE, FOR NO KEY UPDATE
		return last.is("update") || last.is("share")
	default:
		return false
	}
}
