//go:build linux && clusters

package clusters_test

import (
	"context"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// clientPair is the traffic of a publisher and a subscriber, and the subscriber's Ready.
type clientPair struct {
	*traffic
	ready func(context.Context) error
}

type services []clientPair

// requireResumed waits until all services work and are ready, within one common limit.
func (all services) requireResumed(t *testing.T) {
	t.Helper()

	begin := time.Now()

	for _, s := range all {
		s.requireFlowing(t)
	}

	if stalled := time.Since(begin); stalled > resumeWithin {
		t.Errorf("the last service resumed after %s", stalled)
	}

	for _, s := range all {
		require.Eventually(t, "the subscriber is ready", func() bool { return s.ready(t.Context()) == nil })
	}
}
