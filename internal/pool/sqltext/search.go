package sqltext

import (
	"slices"
	"strings"
)

// searchCheck finds out how an UPDATE or DELETE without subqueries selects its rows. For example:
//
//	UPDATE t SET a = 1 WHERE id = 2         RowWrite: by the column "id"
//	UPDATE t SET a = 1 WHERE b = 2          KeyedWrite: by a column that the statement leaves alone
//	UPDATE t SET a = 1 WHERE a = 2          CurrentAccess: by a column that the statement changes
//	UPDATE t, u SET a = 1 WHERE t.id = 2    CurrentAccess: several tables
type searchCheck struct {
	previous token
	clause   token // SET or WHERE; "" before both

	changed    []string // the columns that SET assigns
	joins      bool     // the statement names several tables
	hasKey     bool     // WHERE compares a column with given values
	changesKey bool     // SET changes a column that WHERE compares
	hasID      bool     // WHERE compares the column "id"
	widens     bool     // WHERE has OR or NOT, so it may match more rows than the given id
}

func (c *searchCheck) add(t token) {
	previous := c.previous
	c.previous = t

	switch {
	case t.is("set"), t.is("where"):
		c.clause = t
	case c.clause == "":
		c.joins = c.joins || t == "," || t.is("join") || t.is("straight_join")
	case t.is("or"), t == "|", t.is("not") && !previous.is("is"):
		c.widens = c.widens || c.clause.is("where")
	case (t == "=" || t.is("in")) && previous.isName():
		column := strings.ToLower(strings.Trim(string(previous.unqualified()), "`\""))

		if c.clause.is("set") {
			c.changed = append(c.changed, column)
		} else {
			c.hasKey = true
			c.hasID = c.hasID || column == "id"
			c.changesKey = c.changesKey || slices.Contains(c.changed, column)
		}
	}
}

func (c *searchCheck) result() Access {
	switch {
	case c.joins:
		return CurrentAccess
	case c.hasID && !c.widens:
		return RowWrite
	case c.hasKey && !c.changesKey, !c.clause.is("where"), len(c.changed) == 0:
		// WHERE compares only columns that SET leaves alone, or there is no WHERE, or the statement is a DELETE.
		return KeyedWrite
	default: // at READ COMMITTED, such an UPDATE skips the rows that an open transaction is changing to match
		return CurrentAccess
	}
}
