package publishing_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

type duplicateKey struct{}

// A lost connection to the broker cancels a duplicate. The chaos run recognises such a copy by its context's values.
func TestACancelledDuplicate(t *testing.T) {
	t.Parallel()

	onOneDialect(t, "stops waiting for the delivery that is publishing, and repeats its message", func(t *testing.T, s *service) {
		publishing, release := make(chan struct{}), make(chan struct{})
		slow := &running.Recorder{Before: func(_ string, messages ...*message.Message) error {
			if messages[0].Context().Value(duplicateKey{}) == nil {
				close(publishing)
				<-release
			}

			return nil
		}}
		events := fixture.NewPublisher(t, s.Inbox, "slow", slow)

		deliver := func(ctx context.Context) <-chan error {
			return running.Go(func() error {
				return fixture.Handle(s.Inbox, message.NewMessageWithContext(ctx, "e1", nil), func(ctx context.Context) error {
					return events.Publish("invoices", message.NewMessageWithContext(ctx, "invoice", nil))
				})
			})
		}

		first := deliver(t.Context())
		require.Await(t, "the first publish", publishing)

		ctx, cancel := context.WithCancel(context.WithValue(t.Context(), duplicateKey{}, true))
		ctx, waits := running.NotifyWait(ctx)
		duplicate := deliver(ctx)

		require.Await(t, "the duplicate's wait", waits)
		cancel()
		require.OK(t, require.Await(t, "the duplicate", duplicate))

		close(release)
		require.OK(t, require.Await(t, "the first delivery", first))
		require.Equal(t, "published messages", slow.Calls(), 2)
	})
}
