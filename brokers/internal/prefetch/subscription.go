package prefetch

import (
	"context"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/internal/wait"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
)

// Options are the options of a [Subscription].
type Options struct {
	// Prefetch is the largest number of unfinished messages: those dispatched, waiting, and pausing after a nack. At
	// least 1.
	Prefetch int
	// Distance is the largest number of deliveries from a source's oldest unfinished one to its newest. It limits how
	// much is delivered again after a crash, and applies to sources with a Mark.
	Distance int
	// OrderingKey replaces the deliveries' own keys, if it is not nil.
	OrderingKey OrderingKey
	// Resend dispatches nacked messages again from memory, instead of giving them back to the broker.
	Resend bool
	// NackPause is how long a nacked message waits before it is dispatched again or given back.
	NackPause time.Duration
	// RedeliveryTimeout limits how long a message that was given back blocks its ordering key. It begins when the
	// redelivery is due, according to [BrokerMessage].Nack.
	RedeliveryTimeout time.Duration
	// UnmarshalPause is the NackPause of messages that cannot be unmarshaled.
	UnmarshalPause time.Duration

	Logger watermill.LoggerAdapter
	Fields watermill.LogFields
}

// Subscription has the messages that one Subscribe has in flight. It is safe for concurrent use.
type Subscription struct {
	opts    Options
	out     chan *message.Message
	wake    chan struct{} // something is ready, or the subscription is closed
	running sync.WaitGroup

	mu      sync.Mutex // guards what follows, and all sources and entries
	window  window
	keys    keys
	ready   []*Entry
	sources map[*Source]struct{}
	blocked map[*Source]struct{} // sources waiting for room
	closed  bool

	warnedOfStall bool
}

// New returns a subscription without sources. It must be closed.
func New(opts Options) *Subscription {
	s := &Subscription{
		opts:    opts,
		out:     make(chan *message.Message),
		wake:    make(chan struct{}, 1),
		window:  window{limit: opts.Prefetch},
		keys:    make(keys),
		sources: make(map[*Source]struct{}),
		blocked: make(map[*Source]struct{}),
	}

	s.running.Go(s.dispatch)

	return s
}

// Messages returns the channel on which messages are dispatched. [Subscription.Close] closes it.
func (s *Subscription) Messages() <-chan *message.Message { return s.out }

// Close ends the subscription. All sources must have ended before.
func (s *Subscription) Close() {
	s.mu.Lock()
	s.closed = true
	s.keys.stopTimers()
	s.mu.Unlock()

	wait.Signal(s.wake)
	s.running.Wait()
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

		if ticket := e.ticket; ticket != ordering.Unordered {
			ctx = ticket.NewContext(ctx, msg, func() { s.dispatchNext(e.key, ticket) })
		}

		msg.SetContext(ctx)

		select {
		case s.out <- msg:
			s.running.Go(func() { s.await(e, msg) })
		case <-e.source.stopped:
			s.withdraw(e, msg)
		}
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

// dispatchNext schedules the next entry of a key. The inbox calls it through the ticket, once it has received the
// ticket's message and can keep the next message behind it.
func (s *Subscription) dispatchNext(key string, ticket *ordering.Ticket) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.schedule(s.keys.releaseNext(key, ticket))
}

// remove finishes an entry, and takes it out of the window.
func (s *Subscription) remove(e *Entry) {
	e.state = finished
	delete(e.source.entries, e)
	s.window.free(len(e.source.entries))
	s.unblock()
}

// unblock wakes the sources that wait for room.
func (s *Subscription) unblock() {
	for src := range s.blocked {
		delete(s.blocked, src)
		wait.Signal(src.room)
	}
}
