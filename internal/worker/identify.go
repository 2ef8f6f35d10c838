package worker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// identifyAll prepares messages for storing, and nacks those that cannot be stored. Several messages of one event
// become one arrival.
func (s *subscription) identifyAll(batch []*message.Message) []queue.Arrival {
	known := make(map[identity.Key]int, len(batch))
	arrivals := make([]queue.Arrival, 0, len(batch))

	for _, msg := range batch {
		if err := s.sizeLimit.check(msg); err != nil {
			s.handlers.Go(func() { s.answer(msg, err) }) // without delaying the others

			continue
		}

		a := s.identify(msg)

		if i, ok := known[a.Key]; ok {
			arrivals[i].Received = append(arrivals[i].Received, msg)

			continue
		}

		a.Received = []*message.Message{msg}
		known[a.Key] = len(arrivals)
		arrivals = append(arrivals, a)
	}

	return arrivals
}

// identify determines a message's event. A message without an id gets a generated id and is marked as refused, so that
// it becomes a dead letter. A nack would not help, because a redelivery would have no id either.
func (s *subscription) identify(msg *message.Message) (a queue.Arrival) {
	original := msg.Context()
	msg.SetContext(s.routedContext(original))
	defer msg.SetContext(original)

	a.Refused = s.fillArrival(&a, msg)
	if a.Refused == nil {
		a.Refused = s.host.TooOld(a.Event.Event)
	}

	// A message without a shard key goes to the home shard, which has the rows that belong to no event. It gets a
	// generated id below: under its real id, the event would be on record on the wrong shard.
	if s.host.DB.IsSharded() && a.ShardKey == nil {
		a.ID = ""
		a.Time = time.Time{}
		a.Former = nil
		a.ShardKey = s.host.DB.HomeKey()

		if !errors.Is(a.Refused, store.ErrNoShardKey) { // a user's function has panicked
			a.Refused = errors.Join(a.Refused, store.ErrNoShardKey)
		}
	}

	if a.ID == "" {
		a.Consumer = s.consumer
		a.ID = watermill.NewULID()
	}

	a.Key = identity.KeyOf(a.Event.Event)
	a.Message = msg
	a.Fingerprint = store.FingerprintOfMessage(msg)

	if a.Refused != nil && !a.DiesInTurn {
		a.PoisonCopy = s.newPoisonCopy(a.Event, msg, a.Refused)
	}

	return a
}

// fillArrival sets the event, the shard key, the ordering key and the delay. It calls the user's functions, and returns
// their panic as an error.
func (s *subscription) fillArrival(a *queue.Arrival, msg *message.Message) (err error) {
	defer func() {
		if r := recover(); r != nil { // there is no router to recover it
			err = fmt.Errorf("inbox: identifying a message: panic: %v", r)
		}
	}()

	a.Event.Event, err = s.host.Identify(msg, s.consumer)
	if err == nil {
		a.Former, err = s.host.Former(msg, a.Event.Event)
	}

	if routingErr := s.host.SetShardKey(&a.Event, msg); routingErr != nil {
		return errors.Join(err, routingErr)
	}

	// With WithStrictOrder, even a refused message needs its ordering key, because its dead letter blocks that key.
	if err == nil || s.settings.StrictOrder {
		key, orderErr := s.orderingKeyOf(msg, a.ShardKey)
		if orderErr != nil {
			return errors.Join(err, orderErr)
		}

		a.OrderingKey = key

		// If the message is refused, it becomes a dead letter only in its turn, so that it blocks no earlier message.
		a.DiesInTurn = s.settings.StrictOrder && a.OrderingKey != 0
	}

	if err == nil {
		a.Delay, err = delayOf(msg)
	}

	return err
}

// identifyQuietly returns the event that a message has in the context ctx. It ignores errors and panics of the user's
// functions, after which the event has no id. It sets the message's context, so the caller passes a copy.
func (s *subscription) identifyQuietly(ctx context.Context, copied *message.Message) (ev identity.Event) {
	copied.SetContext(ctx)

	_ = call.Recover(func() (err error) {
		ev, err = s.host.Identify(copied, s.consumer)

		return err
	})

	return ev
}

// routedContext adds the values that a router would set. As in a router, they take precedence over the values that the
// publisher's router left in the context.
func (s *subscription) routedContext(ctx context.Context) context.Context {
	return process.Values{Context: ctx, Of: s.receiver.routed}
}
