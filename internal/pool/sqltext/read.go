package sqltext

// readCheck finds [Statement.PlainRead].
type readCheck struct {
	previous token
	refuted  bool
}

func (c *readCheck) add(t token) {
	switch {
	case c.refuted: // no later token can change the result
	case c.isRefutedBy(t):
		c.refuted = true
	default:
		c.previous = t
	}
}

// isRefutedBy reports whether the next token shows that the text is no plain read.
func (c *readCheck) isRefutedBy(t token) bool {
	switch {
	case t == ambiguous:
		return true
	case c.previous == ";": // a second statement begins
		return true
	case c.previous == "": // t is the verb
		return !t.isAny(readVerbs)
	case t == "(": // after a name, this is a call of a function that may write
		return c.previous.isName() && !c.previous.isAny(harmlessCalls)
	default: // FOR UPDATE and FOR NO KEY UPDATE only lock
		return t.isAny(writeWords) && !c.previous.is("for") && !c.previous.is("key")
	}
}

func (c *readCheck) result() bool { return !c.refuted && c.previous != "" }
