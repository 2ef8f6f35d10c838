package sqltext

import "strings"

// conflictWords show that an INSERT may skip its rows on purpose. Any other INSERT that reports no row has probably
// been redirected by a trigger.
var conflictWords = strings.Fields(`conflict duplicate exists ignore`)

// countCheck finds [Statement.CountsWrites] and [Statement.ReturnsWrites].
type countCheck struct {
	verb, previous token

	isPastColumns bool // of an INSERT; from here on, a name before a parenthesis is a call
	maySkipRows   bool
	returns       bool
	refuted       bool // the text has several statements, or calls a function that may write
}

func (c *countCheck) add(t token) {
	previous := c.previous
	c.previous = t

	switch {
	case t == ambiguous, previous == ";":
		c.refuted = true
	case c.verb == "":
		c.verb = t
		c.isPastColumns = !t.is("insert")
	case t.is("values"), t.is("select"), t.is("set"):
		c.isPastColumns = true
	case t.isAny(conflictWords):
		c.maySkipRows = true
	case t.is("returning"):
		c.returns = true
	case t == "(" && c.isPastColumns && previous.isName():
		c.refuted = c.refuted || !previous.isAny(harmlessCalls) && !previous.is("conflict")
	}
}

func (c *countCheck) result() bool {
	return !c.refuted && (c.verb.is("update") || c.verb.is("delete") || c.verb.is("insert") && c.maySkipRows)
}
