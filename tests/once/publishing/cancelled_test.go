package publishing_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

type duplicateKey struct{}

// slowPublisher blocks until release is closed, unless the message comes from the duplicate.
type slowPublisher struct {
	publishing, release chan struct{}
	calls               atomic.Int32
}

func (p *slowPublisher) Publish(_ string, messages ...*message.Message) error {
	p.calls.Add(1)

	if messages[0].Context().Value(duplicateKey{}) == nil {
		close(p.publishing)
		<-p.release
	}

	return nil
}

func (*slowPublisher) Close() error { return nil }

// A lost connection to the broker cancels a duplicate. The chaos run recognises such a copy by its context's values.
func TestACancelledDuplicate(t *testing.T) {
	t.Parallel()

	onOneDialect(t, "stops waiting for the delivery that is publishing, and repeats its message", func(t *testing.T, s *service) {
		slow := &slowPublisher{publishing: make(chan struct{}), release: make(chan struct{})}
		events, err := s.Inbox.Publisher("slow", slow)
		require.OK(t, err)

		deliver := func(ctx context.Context) chan error {
			result := make(chan error, 1)

			go func() {
				result <- fixture.Handle(s.Inbox, message.NewMessageWithContext(ctx, "e1", nil), func(ctx context.Context) error {
					return events.Publish("invoices", message.NewMessageWithContext(ctx, "invoice", nil))
				})
			}()

			return result
		}

		first := deliver(t.Context())
		require.Await(t, "the first publish", slow.publishing)

		ctx, cancel := context.WithCancel(context.WithValue(t.Context(), duplicateKey{}, true))
		ctx, waits := running.NotifyWait(ctx)
		duplicate := deliver(ctx)

		require.Await(t, "the duplicate's wait", waits)
		cancel()
		require.OK(t, require.Await(t, "the duplicate", duplicate))

		close(slow.release)
		require.OK(t, require.Await(t, "the first delivery", first))
		require.Equal(t, "published messages", slow.calls.Load(), 2)
	})
}
