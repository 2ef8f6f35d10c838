package delivery

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestEventWhoseHandlerFailedFirstIsHandledOnRedelivery(t *testing.T) {
	t.Parallel()
	onEveryBroker(t, func(t *testing.T, b *broker) {
		f := newFixture(t, b)
		f.publish(t, 40)

		var attempted sync.Map

		c := f.consumer()
		c.handle = func(msg *message.Message) ([]*message.Message, error) {
			if err := record(f.db, msg); err != nil {
				return nil, err
			}

			if _, again := attempted.LoadOrStore(string(msg.Payload), true); !again {
				return nil, errors.New("first attempt")
			}

			return nil, nil
		}
		stop := c.start(t)

		f.awaitEffects(t, 40)
		stop()
		f.finish(t)

		for _, event := range f.events {
			if f.told.Count("failed "+event) == 0 {
				t.Errorf("%s did not fail first", event)
			}
		}
	})
}

// If the connection is lost, the broker redelivers all messages whose acks it has not received.
func TestEventWhoseAckWasLostIsNotHandledAgain(t *testing.T) {
	t.Parallel()
	onEveryBroker(t, func(t *testing.T, b *broker) {
		f := newFixture(t, b)

		for range 3 {
			f.publish(t, 12)
			f.awaitDuplicateOf(t, f.loseAckAfter(t, 5))
		}

		stop := f.consumer().start(t)
		f.awaitEffects(t, 36)
		stop()
		f.finish(t)
	})
}

// loseAckAfter runs a consumer that handles some events. Its connection closes between the commit and the ack of
// another event, which is returned.
func (f *fixture) loseAckAfter(t *testing.T, handled int) (event string) {
	t.Helper()

	committed := make(chan string)
	closed := make(chan struct{})
	done := make(chan struct{})

	sub, err := f.subscriber(f.log)
	require.OK(t, err)

	var (
		calls   atomic.Int64
		unacked sync.Map // events, marked before their commit so that a concurrent redelivery cannot ack them either
	)

	c := f.consumer()
	handle := c.handle
	c.handle = func(msg *message.Message) ([]*message.Message, error) {
		if calls.Add(1) > int64(handled) {
			unacked.Store(string(msg.Payload), true)
		}

		return handle(msg)
	}
	c.around = []message.HandlerMiddleware{func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			outputs, err := h(msg)
			if _, marked := unacked.Load(string(msg.Payload)); err != nil || !marked {
				return outputs, err
			}

			select {
			case committed <- string(msg.Payload):
			case <-closed:
			}

			<-closed // all later events in flight wait too

			return outputs, err
		}
	}}

	go func() {
		defer close(done)

		if err := c.serve(context.Background(), sub); err != nil {
			t.Errorf("router: %v", err)
		}
	}()

	event = receive(t, "a commit", committed)
	mustClose(t, sub)
	close(closed)
	<-done

	return event
}

// awaitDuplicateOf runs a consumer until it has received an event that was handled before.
func (f *fixture) awaitDuplicateOf(t *testing.T, event string) {
	t.Helper()

	before := f.duplicatesOf(event)

	stop := f.consumer().start(t)
	defer stop()

	await(t, "the redelivery of "+event, func() bool { return f.duplicatesOf(event) > before })
}

// When a router closes, it cancels the messages in flight. Some handlers still finish; the other messages are handled
// by the next process. Reports: watermill 568, 669.
func TestRouterClosedWhileHandlersRunLosesAndDoublesNothing(t *testing.T) {
	t.Parallel()
	onEveryBroker(t, func(t *testing.T, b *broker) {
		f := newFixture(t, b)
		f.publish(t, 40)

		for _, handled := range []int{5, 15, 25} {
			event := f.closeDuring(t, handled)
			if n := f.db.Effects(t)[event]; n != 1 {
				t.Errorf("%s, whose handler was about to finish, has %d effects after the router closed", event, n)
			}
		}

		stop := f.consumer().start(t)
		f.awaitEffects(t, 40)
		stop()
		f.finish(t)
	})
}

// closeDuring runs a consumer whose router closes while it handles an event, which is returned.
func (f *fixture) closeDuring(t *testing.T, handled int) (event string) {
	t.Helper()

	running := make(chan string)

	c := f.consumer()
	c.around = append(c.around, keepCancellation)
	c.handle = func(msg *message.Message) ([]*message.Message, error) {
		err := record(f.db, msg)
		if err != nil || f.told.Count("processed") < handled {
			return nil, err
		}

		select {
		case running <- string(msg.Payload):
			<-cancellationOf(msg) // until the router closes
		case <-cancellationOf(msg):
			return nil, context.Canceled // leaves events for the next router
		}

		return nil, nil
	}
	stop := c.start(t)
	event = receive(t, "a running handler", running)
	stop()

	return event
}
