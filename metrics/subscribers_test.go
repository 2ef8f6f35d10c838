package metrics_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/metrics"
)

type readyFunc func(context.Context) error

func (f readyFunc) Ready(ctx context.Context) error { return f(ctx) }

func TestSubscribersAreReportedEvenWithoutTheDatabase(t *testing.T) {
	t.Parallel()

	s := newService(t, metrics.WithScrapeTimeout(50*time.Millisecond))
	requireOK(t, s.db.Close())

	working := readyFunc(func(context.Context) error { return nil })
	s.metrics.WatchSubscriber("billing", working)
	s.metrics.WatchSubscriber("mailer", readyFunc(func(context.Context) error { return errors.New("connection refused") }))
	s.metrics.WatchSubscriber("frozen", readyFunc(func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }))
	s.has(t, `inbox_subscriber_ready{consumer="billing",inbox="inbox"} 1
		inbox_subscriber_ready{consumer="mailer",inbox="inbox"} 0
		inbox_subscriber_ready{consumer="frozen",inbox="inbox"} 0`)

	s.metrics.WatchSubscriber("mailer", working)
	s.metrics.WatchSubscriber("frozen", nil)
	s.has(t, `inbox_subscriber_ready{consumer="mailer",inbox="inbox"} 1`)

	if got := gathered(t, s.registry); strings.Contains(got, "frozen") {
		t.Errorf("a removed subscriber is still in\n%s", got)
	}
}
