package sqltext

// LockName is the argument of a call of MySQL's RELEASE_LOCK.
type LockName struct {
	Expression string
	From, To   int // the expression's placeholders stand for args[From:To] of the statement
}

// ReleasedLocks returns the names of the locks that a statement of MySQL releases. It returns nil unless each name can
// be evaluated before the statement: the text is one SELECT or DO that reads no table, and takes no lock.
func ReleasedLocks(text string) (names []LockName) {
	var (
		verb, previous token
		placeholders   int
		depth          int // the open parentheses of the current call
		start          int // where the argument of that call begins
		name           LockName
	)

	for at := 0; at < len(text); {
		length, skip := measure(text[at:])
		if length < 0 {
			return nil
		}

		t := token(text[at : at+length])
		at += length

		switch {
		case skip:
			continue
		case hidesLockNames(previous, t):
			return nil
		case verb == "":
			verb = t
		case t == "?":
			placeholders++
		case t == "(" && depth == 0 && previous.is("release_lock"):
			depth = 1
			start = at
			name.From = placeholders
		case t == "(" && depth > 0:
			depth++
		case t == ")" && depth > 1:
			depth--
		case t == ")" && depth == 1:
			depth = 0
			name.Expression = text[start : at-1]
			name.To = placeholders
			names = append(names, name)
		}

		previous = t
	}

	if !verb.is("select") && !verb.is("do") {
		return nil
	}

	return names
}

// hidesLockNames reports whether two consecutive tokens show that the released locks are not known in advance.
func hidesLockNames(previous, t token) bool {
	switch {
	case previous == ";", t == "#": // # begins a comment on MySQL only
		return true
	case previous.is("from"):
		return !t.is("dual")
	default:
		return t.is("get_lock") || t.is("release_all_locks")
	}
}
