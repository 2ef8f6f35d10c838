package prefetch

import (
	"context"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/internal/wait"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/internal/core/poison"
)

// An entry reaches its handler in three steps. schedule appends it to Subscription.ready once it is the entry's turn in
// its ordering key. The subscription's one dispatcher, the goroutine dispatch, takes it from there with next, and sends
// its message. A goroutine for each message then awaits the outcome (see outcome.go).

// schedule queues an entry for dispatch: at once or, if the entry has failed, after its pause. e may be nil.
func (s *Subscription) schedule(e *Entry) {
	switch {
	case e == nil: // no entry was released
	case e.failed:
		e.state = pausing
		e.pauseTimer = time.AfterFunc(max(0, e.pause), func() { s.afterPause(e) })
	default:
		e.state = ready
		s.ready = append(s.ready, e)
		wait.Signal(s.wake)
	}
}

// dispatch sends messages that are ready, in the order in which they became ready.
func (s *Subscription) dispatch() {
	defer close(s.out)

	for {
		e, ctx := s.next()
		if e == nil {
			return
		}

		msg := e.message
		err := e.err
		e.message = nil
		e.err = nil

		// The first dispatch uses up the result of Prepare, so a retry has to unmarshal the delivery again.
		if msg == nil && err == nil {
			var key string
			msg, key, err = e.unmarshal()
			if err == nil && !e.keyKnown {
				released := s.setKey(e, msg, key)
				if !released {
					continue
				}
			}
		}

		if err != nil {
			s.unreadable(e, err)

			continue
		}

		if ticket := e.ticket; ticket != ordering.Unordered && e.Key() != "" {
			ctx = ticket.NewContext(ctx, msg, func() { s.dispatchNext(e.key, ticket) })
		}

		msg.SetContext(ctx)
		watched := poison.Watch(msg)
		watched.NackDrops = s.opts.NackDrops

		select {
		case s.out <- msg:
			s.running.Go(func() { s.await(e, msg, watched) })
		case <-e.source.stopped:
			s.withdraw(e, msg)
		}
	}
}

// next waits for an entry that is ready and marks it as running. From then on its message and error belong to the
// dispatcher. It returns nil when the subscription is closed.
func (s *Subscription) next() (*Entry, context.Context) {
	for {
		s.mu.Lock()

		for len(s.ready) > 0 {
			e := s.ready[0]
			s.ready[0] = nil
			s.ready = s.ready[1:]

			if e.state != ready || e.source.stopping { // it was returned to the broker, or will be
				continue
			}

			e.state = running
			e.source.running++

			ctx, cancel := context.WithCancelCause(e.delivery.Context)
			e.cancel = cancel
			s.mu.Unlock()

			return e, ctx
		}

		closed := s.closed
		s.mu.Unlock()

		if closed {
			return nil, nil
		}

		<-s.wake
	}
}

// setKey sets the ordering key of a message that could not be unmarshaled before. It returns false if the message has
// to wait for others with that key.
func (s *Subscription) setKey(e *Entry, msg *message.Message, key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	e.keyKnown = true

	if e.state != running { // its source has ended
		return false
	}

	e.key = key

	if s.keys.add(e) {
		return true
	}

	e.putBack(msg)

	return false
}

// dispatchNext schedules the next entry of a key. The inbox calls it through the ticket, once it has received the
// ticket's message and can keep the next message behind it.
func (s *Subscription) dispatchNext(key string, ticket *ordering.Ticket) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.schedule(s.keys.releaseNext(key, ticket))
}
