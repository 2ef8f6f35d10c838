package inbox

import (
	"errors"
	"log/slog"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// defaultLogger sends warnings and errors to [slog.Default] and drops everything else, so a healthy service logs nothing.
// Watermill has no warning level: the inbox logs both with Error.
type defaultLogger struct {
	watermill.NopLogger
	fields watermill.LogFields
}

// Error looks up the default on each call, because a program may set it after [New].
func (l defaultLogger) Error(msg string, err error, fields watermill.LogFields) {
	watermill.NewSlogLogger(slog.Default()).Error(msg, err, l.fields.Add(fields))
}

func (l defaultLogger) With(fields watermill.LogFields) watermill.LoggerAdapter {
	return defaultLogger{fields: l.fields.Add(fields)}
}

var errUnsafeSetup = errors.New("the setup can lose or repeat events")

// warnOnce logs a mistake in the setup of a consumer, once for each consumer and problem.
func (c *config) warnOnce(consumer string, w warning) {
	if _, logged := c.loggedWarnings.LoadOrStore([2]string{consumer, w.problem}, true); !logged {
		c.logger.Error(w.problem+"; "+w.fix, errUnsafeSetup, watermill.LogFields{"consumer": identity.Printable(consumer)})
	}
}

type warning struct{ problem, fix string }
