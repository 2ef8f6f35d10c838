package poison

import (
	"context"
	"io"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/core/publish"
)

func failUnlessGood(msg *message.Message) ([]*message.Message, error) {
	if msg.UUID == "good" {
		return nil, nil
	}

	return nil, io.EOF
}

// timeOf returns how long a delivery takes.
func timeOf(h message.HandlerFunc, msg *message.Message) time.Duration {
	began := time.Now()

	_ = call.Recover(func() error { _, err := h(msg); return err })

	return time.Since(began)
}

func TestTheWaitOfAFailingMessageGrowsToItsLimit(t *testing.T) {
	t.Parallel()

	for name, fail := range map[string]message.HandlerFunc{
		"an error": failUnlessGood,
		"a panic":  func(*message.Message) ([]*message.Message, error) { panic("malformed") },
		"a nack":   func(msg *message.Message) ([]*message.Message, error) { msg.Nack(); return nil, nil },
		"an error after decoding": func(msg *message.Message) ([]*message.Message, error) {
			msg.Payload = []byte("decoded")

			return nil, io.EOF
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := FailuresOnly(nil, fail)

			for n := range 100 {
				want := min(time.Duration(max(n-1, 0))*paceStep, nackPause)
				if got := timeOf(h, message.NewMessage("bad", nil)); got != want {
					t.Fatalf("%s: delivery %d took %s, want %s", name, n+1, got, want)
				}
			}
		})
	}
}

func TestFailingMessagesKeepAGoodMessageWaitingOnlyOnce(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		h := FailuresOnly(nil, failUnlessGood)

		failAll := func() (total time.Duration) {
			for i := range 20 {
				total += timeOf(h, message.NewMessage(strconv.Itoa(i), nil))
			}

			return total
		}

		for range 100 {
			if total := failAll(); total > nackPause {
				t.Fatalf("a round took %s", total)
			}
		}

		if total := timeOf(h, message.NewMessage("good", nil)) + failAll(); total != 0 {
			t.Errorf("a success and the next round took %s", total)
		}
	})
}

func TestTheWaitLeavesAShortTimeoutItsTime(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		h := FailuresOnly(nil, failUnlessGood)

		for range 100 {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			waited := timeOf(h, message.NewMessageWithContext(ctx, "bad", nil))

			cancel()

			if waited > 10*time.Millisecond {
				t.Fatalf("waited for %s", waited)
			}
		}
	})
}

func TestNoPauseFollowsAHandlersOwnNack(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		h := FailuresOnly(swallow, func(msg *message.Message) ([]*message.Message, error) {
			msg.Nack()

			return nil, publish.ErrClosed
		})

		if waited := timeOf(h, message.NewMessage("1", nil)); waited != 0 {
			t.Errorf("waited for %s", waited)
		}
	})
}
