package poison

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
)

func TestAnInterruptedMessageIsNotPoisoned(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		cause          error
		stale, inInbox bool
		deliveries     int
	}{
		"in a shutdown":              {deliveries: maxOverruns},
		"before its arrival":         {stale: true, deliveries: maxStaleArrivals - 1},
		"by a preset":                {cause: ordering.ErrTakenBack, deliveries: 2 * maxOverruns},
		"while the inbox is waiting": {inInbox: true, deliveries: 2 * maxOverruns},
	} {
		var interrupt context.CancelCauseFunc

		h := FailuresOnly(swallow, func(msg *message.Message) ([]*message.Message, error) {
			interrupt(c.cause)
			if c.inInbox {
				NoteInboxError(msg.Context())
			}

			return nil, context.Canceled
		})

		for n := range c.deliveries {
			ctx, cancel := context.WithCancelCause(t.Context())
			interrupt = cancel
			if c.stale {
				interrupt(c.cause)
			}

			if _, err := h(message.NewMessageWithContext(ctx, "1", nil)); err == nil {
				t.Fatalf("%s: delivery %d is acked", name, n+1)
			}
		}
	}
}

func TestAFailureThatAPresetHasTakenBackReturnsToTheBroker(t *testing.T) {
	t.Parallel()

	ctx, cancel := context.WithCancelCause(t.Context())
	succeeded := Watch(message.NewMessageWithContext(ctx, "1", nil))
	failed := Watch(message.NewMessageWithContext(ctx, "2", nil))
	poisoned := Watch(message.NewMessageWithContext(ctx, "3", nil))

	cancel(ordering.ErrTakenBack)
	NoteInboxError(failed)
	poisoned.msg.Metadata.Set(msgstate.PoisonHandlerKey, message.HandlerNameFromCtx(ctx))

	for d, want := range map[*Watched]bool{succeeded: false, failed: true, poisoned: true} {
		if got := d.MustReturn(); got != want {
			t.Errorf("message %s must return: got %t, want %t", d.msg.UUID, got, want)
		}
	}

	if err := CheckPublished([]*message.Message{poisoned.msg}); !errors.Is(err, ordering.ErrTakenBack) {
		t.Errorf("publishing the poison copy returned %v", err)
	}
}

func TestTheFourthDeliveryIsPoisonedAlthoughTheThirdIsInItsGracePeriod(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		h := FailuresOnly(swallow, func(msg *message.Message) ([]*message.Message, error) {
			<-msg.Context().Done()
			time.Sleep(3 * time.Second)

			return nil, context.Canceled
		})

		var deliveries sync.WaitGroup

		for n := range maxOverruns + 1 {
			ctx, cancel := context.WithCancel(t.Context())

			deliveries.Go(func() {
				if _, err := h(message.NewMessageWithContext(ctx, "1", nil)); (err == nil) != (n == maxOverruns) {
					t.Errorf("delivery %d has returned %v", n+1, err)
				}
			})
			time.Sleep(30 * time.Second)
			cancel()
		}

		deliveries.Wait()
	})
}

func TestAnotherProcessCallsTheHandlerOfARepublishedCopy(t *testing.T) {
	t.Parallel()

	for _, keepsMetadata := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			calls := 0
			h := FailuresOnly(swallow, func(msg *message.Message) ([]*message.Message, error) {
				calls++
				<-msg.Context().Done()

				return nil, context.Canceled
			})
			deliver := func(msg *message.Message) {
				ctx, cancel := context.WithCancel(t.Context())
				defer time.AfterFunc(30*time.Second, cancel).Stop()

				msg.SetContext(ctx)
				_, _ = h(msg)
			}

			for range maxOverruns {
				deliver(message.NewMessage("1", nil))
			}

			republished := message.NewMessage("1", nil)
			if keepsMetadata {
				republished.Metadata.Set(msgstate.PoisonReasonKey, errOverrun.Error())
			} else {
				<-time.After(oldOverrun + time.Second)
			}

			if deliver(republished); calls != maxOverruns+1 {
				t.Errorf("with the copy's metadata: %t: the handler was not called", keepsMetadata)
			}
		})
	}
}
