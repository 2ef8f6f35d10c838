package sqltext

// readCheck finds [Statement.PlainRead].
type readCheck struct {
	previous token
	refuted  bool
}

func (c *readCheck) add(t token) {
	switch {
	case c.refuted: // no later token can change the result
	// The text is no plain read if it is ambiguous, has a second statement, begins with another verb, has a word that
	// writes, or calls a function that may write.
	case t == ambiguous, c.previous == ";",
		c.previous == "" && !t.isAny(readVerbs),
		t.isAny(writeWords) && !c.previous.is("for") && !c.previous.is("key"), // FOR [NO KEY] UPDATE only locks
		t == "(" && c.previous.isName() && !c.previous.isAny(harmlessCalls):
		c.refuted = true
	default:
		c.previous = t
	}
}

func (c *readCheck) result() bool { return !c.refuted && c.previous != "" }
