// Package refuse keeps a service from losing or doubling events by a mistake that the inbox can see. start.go has the
// settings that are refused at the start. Each refusal rests on a fact, and is an entry of
// internal/advice/catalogue_refusals.go. A program waives a refusal by passing its name to inbox.WithoutWarnings.
package refuse

import (
	"fmt"

	"github.com/watermill-inbox/inbox/internal/advice"
)

// Error is a refusal.
type Error struct {
	Rule advice.Refusal
}

func (e *Error) Error() string {
	return fmt.Sprintf("%s; %s. %s; see %s", e.Rule.Problem, e.Rule.Fix, e.Rule.Waiver(), advice.Link(e.Rule.Name))
}
