package refuse

import (
	"errors"
	"fmt"
	"strings"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// InAttempt returns the refusal of a running handler's mistake, or nil if the program has waived it. It logs the first
// refusal of each consumer at each call site.
func InAttempt(log *advice.Log, m advice.Mistake, ev identity.Event) *Error {
	if log.Waives(m.Rule) {
		return nil
	}

	refusal := &Error{rule: m.Rule, what: "inbox: " + m.What}

	fields := ev.LogFields()
	if m.Site != "" {
		fields = fields.Add(watermill.LogFields{"call_site": m.Site})
	}

	log.WarnIn(ev.Consumer+" refused at "+m.Site, m.Rule.Warning, refusal, fields)

	return refusal
}

// Overrule returns the error of a handler's call in which the inbox has refused something. returned is the handler's
// error, and nil if the handler has ignored the refusal or has skipped its event.
func (e *Error) Overrule(returned error) error {
	switch {
	case returned == nil:
		return e
	case errors.Is(returned, e):
		return returned
	}

	// The handler's error may show an outage, and the filter of a poison queue may look for it.
	both := fmt.Errorf("%w; the handler then returned: %w", e, returned)
	if strings.Contains(returned.Error(), e.what) { // the handler has quoted the refusal instead of wrapping it
		return both
	}

	return ownFailure{both}
}

// ownFailure is the error of a handler that may have failed anyway, and has only tried to record that failure.
type ownFailure struct{ error }

func (f ownFailure) Unwrap() error { return f.error }
