package prefetch_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
)

func TestAWindowThatFailingKeysFillIsReportedOnce(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		prefetch int
		keys     []string // of the delivered messages; the messages of "ok" run for ever
		failures int
		want     int
	}{
		"one key":                   {3, []string{"a", "a", "a"}, 10, 1},
		"two keys":                  {4, []string{"a", "b", "a", "b"}, 10, 1},
		"two failures":              {3, []string{"a", "a", "a"}, 2, 0},
		"the window has room":       {4, []string{"a", "a", "a"}, 10, 0},
		"another key is running":    {3, []string{"a", "a", "ok"}, 10, 0},
		"no message waits":          {2, []string{"a", "b"}, 10, 0},
		"the messages have no keys": {2, []string{"", ""}, 10, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			logger := watermill.NewCaptureLogger()

			inBubble(t, prefetch.Options{Prefetch: c.prefetch, Resend: true, Logger: logger}, func(s *subscription) {
				src := s.open()
				for _, key := range c.keys {
					s.offer(src, key, key)
				}

				for range c.failures {
					for _, msg := range s.dispatched() {
						if msg.UUID != "ok" {
							msg.Nack()
						}
					}

					time.Sleep(nackPause)
				}

				synctest.Wait()
				src.Drop(errRevoked)
			})

			if got := logger.Captured()[watermill.ErrorLogLevel]; len(got) != c.want {
				t.Errorf("got %d warnings, want %d: %v", len(got), c.want, got)
			}
		})
	}
}
