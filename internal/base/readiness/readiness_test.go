package readiness

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestProbe(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		answers := make(chan func() error)
		subscribed, unsubscribe := context.WithCancel(t.Context())
		p := New(subscribed, "orders", func(context.Context) error { return (<-answers)() })

		for want, answer := range map[string]func() error{
			"no broker":                             func() error { return errors.New("no broker") },
			"the subscriber's Ready panicked: oops": func() error { panic("oops") },
			"<nil>":                                 func() error { return nil },
		} {
			for range 3 { // synctest fails if more than one question is left waiting
				p.Refresh(t.Context(), time.Second, time.Second)
				time.Sleep(time.Minute)
			}

			answers <- answer

			synctest.Wait()

			if got := fmt.Sprint(p.Err()); got != want {
				t.Errorf("got %q, want %q", got, want)
			}

			time.Sleep(time.Second)
		}

		if unsubscribe(); !errors.Is(p.Err(), ErrEnded) {
			t.Errorf("after the end: %v", p.Err())
		}
	})
}

func TestOnlySuccessfulSubscriptionsAreAnnounced(t *testing.T) {
	t.Parallel()

	for _, refusal := range []error{nil, errors.New("refused")} {
		var p *Probe

		err := Subscribe(t.Context(), "orders", nil, func(ctx context.Context) error {
			p = From(ctx)

			return refusal
		})
		if announced := slices.Contains(Announced(), p); p == nil || !errors.Is(err, refusal) || announced != (refusal == nil) {
			t.Errorf("after %v: probe %v, error %v, announced: %t", refusal, p, err, announced)
		}
	}
}
