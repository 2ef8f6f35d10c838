package store

import (
	"context"
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
)

// withoutTimer has a deadline that does not end it.
type withoutTimer struct {
	context.Context

	deadline time.Time
}

func (c withoutTimer) Deadline() (time.Time, bool) { return c.deadline, true }

func TestContextErr(t *testing.T) {
	t.Parallel()

	cancelled, cancel := context.WithCancel(t.Context())
	cancel()

	now, timeout := time.Now(), os.ErrDeadlineExceeded

	for name, c := range map[string]struct{ got, want error }{
		"no deadline":       {ContextErr(t.Context(), timeout), nil},
		"a future deadline": {ContextErr(withoutTimer{t.Context(), now.Add(time.Hour)}, timeout), nil},
		"a late timer":      {ContextErr(withoutTimer{t.Context(), now}, timeout), context.DeadlineExceeded},
		"cancelled earlier": {ContextErr(withoutTimer{cancelled, now}, timeout), context.Canceled},
		"another error":     {ContextErr(withoutTimer{t.Context(), now}, errors.New("duplicate key")), nil},
	} {
		if !errors.Is(c.got, c.want) {
			t.Errorf("%s: got %v, want %v", name, c.got, c.want)
		}
	}
}

func TestAStepTimesOutOnItsSocket(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		db := &DB{Engine: plainDialect{}, Timing: timing.Durations{Step: time.Second}}

		for range 100 { // the two timers fire in either order
			err := db.limitStep(t.Context(), func(context.Context) error {
				<-time.After(db.Timing.Step)

				return os.ErrDeadlineExceeded
			})
			if !errors.Is(err, ErrStepTimeout) {
				t.Fatalf("got %v, want ErrStepTimeout", err)
			}
		}
	})
}
