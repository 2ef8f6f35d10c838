package routed

import (
	"context"
	"errors"
)

// Loud returns an error that Watermill's router logs. The router omits every error that matches [context.Canceled], so
// the result has the text of err, and matches everything that err matches, except for that error.
func Loud(err error) error {
	if !errors.Is(err, context.Canceled) {
		return err
	}

	return loudError{err}
}

// HasCancellation reports whether err matches [context.Canceled], or did so before [Loud].
func HasCancellation(err error) bool {
	return errors.Is(err, context.Canceled) || errors.As(err, new(loudError))
}

// loudError has no Unwrap method, through which errors.Is would find the cancellation.
type loudError struct{ error }

func (e loudError) Is(target error) bool {
	return target != context.Canceled && errors.Is(e.error, target) //nolint:errorlint // the target is not wrapped
}

func (e loudError) As(target any) bool { return errors.As(e.error, target) }
