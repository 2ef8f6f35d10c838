package session

import (
	"context"
	"errors"
	"fmt"
)

// ErrMustRetry answers every call after a failure that only a new transaction can overcome. It neither wraps nor quotes that
// failure, so a repository's own retry loop does not take it for retryable.
var ErrMustRetry = errors.New("inbox: the handler's transaction cannot continue; return this error, and the inbox calls the handler again")

// failForRetry fails the session for a reason that a repeated attempt may not meet, and interrupts the handler.
func (s *Session) failForRetry(reason error) {
	if s.failure != nil {
		return
	}

	s.fail(reason)
	s.mustRetry = true

	if interrupt := s.interrupt.Load(); interrupt != nil {
		(*interrupt)(ErrMustRetry)
	}
}

// refusal returns the error for the calls of a handler after a failure, or nil.
func (s *Session) refusal() error {
	if err := s.check(); !s.mustRetry {
		return err
	}

	return ErrMustRetry
}

// SetInterrupt sets the function that ends the context of the running handler.
func (s *Session) SetInterrupt(interrupt context.CancelCauseFunc) { s.interrupt.Store(&interrupt) }

// Explain returns the error of a handler's call, given what the handler has returned. In a doomed transaction that is the
// original failure, whatever the handler has made of it.
func (s *Session) Explain(returned error) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case !s.mustRetry || errors.Is(returned, s.failure):
		return returned
	case returned == nil:
		return s.failure
	default:
		return fmt.Errorf("%w; the handler then returned: %s", s.failure, returned.Error())
	}
}
