package sqltext

import "strings"

// dataCheck finds [Statement.DataOnly]. It judges each statement of the text by its head, which is its first three
// words: see headIsData. The text is DataOnly if all heads pass.
type dataCheck struct {
	single bool     // the text has no semicolon, so its first words decide
	head   [3]token // the first words of the current statement
	words  int      // the number of words in head

	// nonEmpty says that the text has a word. proven and refuted say that the result is already true or false.
	nonEmpty, proven, refuted bool
}

func (c *dataCheck) add(t token) {
	switch {
	case c.proven, c.refuted: // no later token can change the result
	case t == ambiguous, t == ";" && !c.headIsData():
		c.refuted = true
	case t == ";":
		c.words = 0
	case c.words < len(c.head) && t != "(":
		c.head[c.words] = t
		c.words++
		c.nonEmpty = true
		c.proven = c.single && c.headIsData()
	}
}

// headIsData reports whether the current statement is empty, reads or writes rows, or is a SET LOCAL of anything but a
// mode of the transaction.
func (c *dataCheck) headIsData() bool {
	switch verb := c.head[0]; {
	case c.words == 0:
		return true
	case verb.is("set"):
		return c.words > 2 && c.head[1].is("local") &&
			!strings.Contains(strings.ToLower(string(c.head[2])), "transaction")
	default:
		return verb.isAny(readVerbs) || verb.isAny(writeVerbs)
	}
}

func (c *dataCheck) result() bool { return c.proven || (!c.refuted && c.nonEmpty && c.headIsData()) }
