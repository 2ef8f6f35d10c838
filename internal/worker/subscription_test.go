package worker

import (
	"context"
	"testing"
	"time"
)

// noticed is a context that tells when a function no longer waits for its end.
type noticed struct {
	context.Context
	stopped chan struct{}
}

// Done differs from that of Context, or that would be asked to wait.
func (n noticed) Done() <-chan struct{} { return n.stopped }

func (n noticed) AfterFunc(func()) (stop func() bool) {
	return func() bool {
		close(n.stopped)

		return true
	}
}

func TestASubscriptionThatHasEndedLeavesNothingInItsSubscriber(t *testing.T) {
	t.Parallel()

	open, cancel := context.WithCancel(t.Context())
	defer cancel()

	stopped := make(chan struct{})
	l := newLifetime(t.Context(), noticed{open, stopped})
	l.endReceiving(errClosed)

	select {
	case <-stopped:
	case <-time.After(time.Minute):
		t.Error("a function still waits for the subscriber to close")
	}
}
