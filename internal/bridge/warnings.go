package bridge

import (
	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/core/refuse"
)

// LogError logs the line that docs/warnings.md lists under name, with the fields for its name and link. The core has
// the text, so that one test can compare all lines with the page.
func LogError(logger watermill.LoggerAdapter, name string, cause error, fields watermill.LogFields) {
	advice.LogNamed(logger, name, cause, fields)
}

// IsWarning reports whether the fields belong to a line that WithoutWarnings can silence.
func IsWarning(fields watermill.LogFields) bool {
	name, _ := fields[advice.NameField].(string)

	return advice.IsWarning(name)
}

// IsRefusal reports whether the inbox has failed an attempt for a mistake of its handler. The event's next call would
// wait for a minute.
func IsRefusal(err error) bool { return refuse.Is(err) }
