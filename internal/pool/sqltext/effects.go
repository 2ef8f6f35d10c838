package sqltext

import "strings"

// Effects are the properties of a statement that matter when it shares a transaction. In doubt they are false.
type Effects struct {
	ReadsTable bool // it is a query with FROM
	LocksRows  bool // FOR UPDATE, FOR SHARE, their KEY variants, or LOCK IN SHARE MODE
	MayCommit  bool // it commits on some server, as DDL and procedures can on MySQL

	// These are about the locks of a session, which outlast transactions.
	TakesLock    bool
	ReleasesLock bool

	ChangesSession bool // SET, USE or CREATE TEMPORARY, but not SET LOCAL

	Staging []Staging
}

// Staging is a temporary table that a statement creates with PostgreSQL's ON COMMIT DELETE ROWS or ON COMMIT DROP.
type Staging struct {
	Name    string // as written, without a schema
	Dropped bool   // and not only emptied
}

var (
	lockCalls   = []string{"get_lock", "pg_advisory_lock", "pg_advisory_lock_shared", "pg_try_advisory_lock", "pg_try_advisory_lock_shared"}
	unlockCalls = []string{"release_lock", "release_all_locks", "pg_advisory_unlock", "pg_advisory_unlock_shared", "pg_advisory_unlock_all"}
	commitVerbs = strings.Fields(`alter analyze begin call commit create drop end execute flush grant lock optimize rename revoke start
		truncate unlock`)
	beforeName = []string{"table", "if", "not", "exists", "pg_temp."}
)

// EffectsOf returns the effects of one or more statements.
func EffectsOf(query string) (e Effects) {
	var verb, table, second, previous token // second precedes previous

	for t := range tokens(query) {
		switch {
		case t == ";":
			verb, table = "", ""
		case verb == "" && t != "(":
			verb, e.MayCommit = t, e.MayCommit || t.isAny(commitVerbs)
		case previous == verb && (verb.is("set") || verb.is("use")):
			e.ChangesSession = e.ChangesSession || !t.is("local")
		case t == "(":
			function := previous.unqualified()
			e.TakesLock = e.TakesLock || function.isAny(lockCalls)
			e.ReleasesLock = e.ReleasesLock || function.isAny(unlockCalls)
		case t.is("from"):
			e.ReadsTable = e.ReadsTable || verb.is("select") || verb.is("with")
		case previous.is("for") && (t.is("update") || t.is("share")), previous.is("share") && t.is("mode"),
			previous.is("key") && (second.is("for") || second.is("no")) && (t.is("update") || t.is("share")):
			e.LocksRows = true
		case !verb.is("create"):
		case previous == verb && t.is("temporary"):
			e.ChangesSession = true
		case table == "" && previous.isAny(beforeName) && !t.isAny(beforeName):
			table = t.unqualified()
		case second.is("on") && previous.is("commit") && (t.is("delete") || t.is("drop")):
			e.Staging = append(e.Staging, Staging{Name: string(table), Dropped: t.is("drop")})
		}

		second, previous = previous, t
	}

	return e
}

func (t token) unqualified() token {
	if t == "" || !isWordByte(t[0]) {
		return t
	}

	return t[strings.LastIndexByte(string(t), '.')+1:]
}
