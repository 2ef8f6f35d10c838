package plugin

import (
	"context"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
)

// subscriber passes one handler's messages on to its router, unchanged.
type subscriber struct {
	message.Subscriber

	router *router
}

func (s subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	in, err := s.Subscriber.Subscribe(ctx, topic)
	if err != nil {
		return nil, err
	}

	out, subscription := make(chan *message.Message), s.router.begin()

	go func() {
		defer close(out)

		var messages inFlight

		for msg := range in {
			if messages == nil {
				s.router.assign(subscription, message.HandlerNameFromCtx(msg.Context()))
			}

			messages = messages.add(answer{msg.Acked(), msg.Nacked()})
			out <- msg
		}

		s.router.end(subscription, messages)
	}()

	return out, nil
}

// answer is a message's ack or nack, which follows the publishing of the messages that its handler has returned.
type answer struct{ acked, nacked <-chan struct{} }

func (a answer) isGiven() bool {
	select {
	case <-a.acked:
	case <-a.nacked:
	default:
		return a.acked == nil // a message that does not come from message.NewMessage cannot be followed
	}

	return true
}

// inFlight has the answers that may be outstanding.
type inFlight []answer

// add drops the given answers whenever the slice is full.
func (f inFlight) add(answers ...answer) inFlight {
	if len(f)+len(answers) > cap(f) {
		f = slices.DeleteFunc(f, answer.isGiven)
		f = slices.Grow(f, len(f))
	}

	return append(f, answers...)
}

func (f inFlight) await(limit time.Duration) {
	expired := time.After(limit)

	for _, a := range slices.DeleteFunc(f, answer.isGiven) {
		select {
		case <-a.acked:
		case <-a.nacked:
		case <-expired:
			return
		}
	}
}
