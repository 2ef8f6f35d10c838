package inbox

import (
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// printableLogger logs errors in the form in which they are stored. A handler's error may quote megabytes of a response, with
// control characters that a terminal would obey.
type printableLogger struct{ watermill.LoggerAdapter }

func (l printableLogger) Error(msg string, err error, fields watermill.LogFields) {
	l.LoggerAdapter.Error(msg, printableError(err), fields)
}

func (l printableLogger) Info(msg string, fields watermill.LogFields) {
	l.LoggerAdapter.Info(msg, withPrintableError(fields))
}

func (l printableLogger) Debug(msg string, fields watermill.LogFields) {
	l.LoggerAdapter.Debug(msg, withPrintableError(fields))
}

func (l printableLogger) With(fields watermill.LogFields) watermill.LoggerAdapter {
	return printableLogger{l.LoggerAdapter.With(fields)}
}

func withPrintableError(fields watermill.LogFields) watermill.LogFields {
	value, ok := fields["err"]
	if !ok {
		return fields
	}

	return fields.Add(watermill.LogFields{"err": identity.LastError(errors.New(fmt.Sprint(value)))})
}

// printableError returns err itself if its text is short and printable.
func printableError(err error) error {
	if err = identity.Usable(err); err == nil {
		return nil
	}

	if text := identity.LastError(err); text != err.Error() {
		return shortenedError{text, err}
	}

	return err
}

// shortenedError has no Unwrap, because some loggers print every error of a chain.
type shortenedError struct {
	text  string
	cause error
}

func (e shortenedError) Error() string        { return e.text }
func (e shortenedError) Is(target error) bool { return errors.Is(e.cause, target) }
func (e shortenedError) As(target any) bool   { return errors.As(e.cause, target) }
