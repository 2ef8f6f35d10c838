package prefetch_test

import (
	"testing"
	"testing/synctest"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/core/poison"
)

// opentelemetry-collector-contrib 50753: a rebalance cancelled records whose offsets were then committed.
func TestAnAckWhileASourceEnds(t *testing.T) {
	t.Parallel()

	markFor := func(handler string) func(*message.Message) {
		return func(msg *message.Message) { msg.Metadata.Set(msgstate.PoisonHandlerKey, handler) }
	}

	for name, c := range map[string]struct {
		handle                 func(*message.Message)
		isCancelled, isRefused bool
		want                   string
	}{
		"of a success":                         {func(*message.Message) {}, true, false, "ack 0"},
		"of a poison handler":                  {markFor("billing"), true, false, "ack 0"},
		"of PoisonQueue before a cancellation": {markFor(""), false, false, "ack 0"},
		"of PoisonQueue after a cancellation":  {markFor(""), true, true, "return 0"},
		"of another middleware after an error": {func(msg *message.Message) { poison.NoteInboxError(msg.Context()) }, true, false, "return 0"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, prefetch.Options{Prefetch: 10}, func(s *subscription) {
				src, marked := s.openMarked()
				s.offer(src, "", "0")
				msg := s.expect("0")[0]

				go src.Drain(errRevoked, timeout/2, timeout)
				synctest.Wait()

				if c.isCancelled {
					<-msg.Context().Done()
				}

				c.handle(msg)

				if err := prefetch.CheckPoisoned([]*message.Message{msg}); (err != nil) != c.isRefused {
					t.Errorf("publishing the message returns %v", err)
				}

				msg.Ack()
				s.expectTold(c.want)

				if (marked.Load() == 1) != (c.want == "ack 0") {
					t.Errorf("marked %d", marked.Load())
				}
			})
		})
	}
}
