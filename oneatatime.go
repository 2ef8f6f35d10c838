package inbox

import (
	"context"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
)

// OneAtATime is a [message.SubscriberDecorator] that passes a message on once the previous message of its subscription
// is acked or nacked. A router runs a handler concurrently if the subscriber delivers several messages at once, whereas
// a loop over the channel of Subscribe handles them in turn. Add the decorator when you move such loops to a router:
//
//	router.AddSubscriberDecorators(inbox.OneAtATime)
//
// Each handler then gets its messages in the subscriber's order. Different handlers still run concurrently.
//
// In a shutdown, the messages that the subscriber has already delivered keep their turn. If a message then stays without
// an ack or a nack for 15 s, the messages behind it are nacked, so that a hung handler cannot block the shutdown.
//
// The only error is for a nil subscriber.
func OneAtATime(sub message.Subscriber) (message.Subscriber, error) {
	if sub == nil {
		return nil, errors.New("inbox: OneAtATime: the subscriber is nil")
	}

	closed, markClosed := context.WithCancel(context.Background())

	return &serialSubscriber{Subscriber: sub, closed: closed, markClosed: markClosed}, nil
}

// lastTurn limits the wait for a message's answer in a shutdown. It exceeds the 10 s after which a shutdown has
// cancelled every handler.
const lastTurn = 15 * time.Second

type serialSubscriber struct {
	message.Subscriber

	closed     context.Context
	markClosed context.CancelFunc
}

func (s *serialSubscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	in, err := s.Subscriber.Subscribe(ctx, topic)
	if err != nil {
		return nil, err
	}

	out := make(chan *message.Message)

	go func() {
		defer close(out)

		stopped, stop := context.WithCancel(ctx)
		defer stop()

		unlink := context.AfterFunc(s.closed, stop)
		defer unlink()

		passInTurn(stopped, in, out)

		for msg := range in {
			msg.Nack()
		}
	}()

	return out, nil
}

func (s *serialSubscriber) Close() error {
	s.markClosed()

	return s.Subscriber.Close()
}

// passInTurn returns when in is closed, or when it has given up on a message's answer after the stop.
func passInTurn(stopped context.Context, in <-chan *message.Message, out chan<- *message.Message) {
	var previous msgstate.Answer

	for msg := range in {
		previous.Await(stopped)

		if !previous.IsGiven() && !isGivenWithin(lastTurn, previous) {
			msg.Nack()

			return
		}

		previous = msgstate.AnswerOf(msg)
		out <- msg
	}
}

func isGivenWithin(limit time.Duration, answer msgstate.Answer) bool {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()

	answer.Await(ctx)

	return answer.IsGiven()
}
