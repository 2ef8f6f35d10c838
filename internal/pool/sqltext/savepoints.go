package sqltext

import "strings"

// SavepointStep is a statement that sets a savepoint, releases it, or rolls back to it.
type SavepointStep struct {
	Action SavepointAction
	Name   string // in lower case, and without quotes
}

// SavepointAction is what a [SavepointStep] does.
type SavepointAction uint8

// The actions.
const (
	SetSavepoint SavepointAction = iota + 1
	ReleaseSavepoint
	RollBackToSavepoint
)

// savepointCheck finds the steps of a text. The name is the last token of each such statement.
type savepointCheck struct {
	found []SavepointStep

	verb    token // the current statement's first word
	isFound bool  // the current statement is the last element of found
}

func (c *savepointCheck) add(t token) {
	switch {
	case t == ";":
		c.verb = ""
		c.isFound = false
	case c.isFound:
		c.found[len(c.found)-1].Name = strings.ToLower(strings.Trim(string(t), "\"`'"))
	case c.verb == "":
		c.verb = t
		c.beginIf(t.is("savepoint"), SetSavepoint)
		c.beginIf(t.is("release"), ReleaseSavepoint)
	case c.verb.is("rollback"):
		c.beginIf(t.is("to"), RollBackToSavepoint)
	}
}

func (c *savepointCheck) beginIf(condition bool, action SavepointAction) {
	if condition {
		c.found = append(c.found, SavepointStep{Action: action})
		c.isFound = true
	}
}
