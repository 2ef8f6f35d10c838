package delivery

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

type cancellationKey struct{}

// keepCancellation lets a handler see the subscriber's cancellation, which reaches the handler's own context later.
func keepCancellation(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		msg.SetContext(context.WithValue(msg.Context(), cancellationKey{}, msg.Context().Done()))

		return h(msg)
	}
}

func cancellationOf(msg *message.Message) <-chan struct{} {
	return msg.Context().Value(cancellationKey{}).(<-chan struct{})
}

func TestAHandlerThatWaitsForItsContextsEndRunsAgain(t *testing.T) {
	t.Parallel()
	onEveryBroker(t, func(t *testing.T, b *broker) {
		f := newFixture(t, b)
		f.publish(t, 1)

		waiting := make(chan struct{}, 16) // has room for the redeliveries at an ack deadline

		c := f.consumer()
		c.handle = func(msg *message.Message) ([]*message.Message, error) {
			err := record(f.db, msg)
			waiting <- struct{}{}

			<-msg.Context().Done()

			return nil, err
		}
		stop := c.start(t)
		receive(t, "a running handler", waiting)
		stop()
		require.Equal(t, "effects after the shutdown", len(f.db.Effects(t)), 0)

		stop = f.consumer().start(t)
		f.awaitEffects(t, 1)
		stop()
		f.finish(t)
	})
}
