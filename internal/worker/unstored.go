package worker

import (
	"context"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// dispatchUnstored dispatches a message that has just arrived, without storing it (WithStoreOnFailure). It returns false if no handler may have
// it now, so that it has to be stored: it is refused, or due later, or the consumer is paused.
func (s *subscription) dispatchUnstored(arrived *message.Message) bool {
	if s.slots.isPaused() {
		return false
	}

	a := s.identify(arrived)
	if a.Refused != nil || a.Delay > 0 {
		return false
	}

	until := time.Now().Add(store.LongestHold) // also if both the handler and storeOnFailure wait for the database
	d := s.newDelivery(arrived.Context(), a.Event, copyOf(arrived))
	start := s.host.Processor.Timed.Now()

	select {
	case s.out <- d.msg:
	case <-s.life.receiving.Done():
		d.cancel(errCompleted)
		arrived.Nack()

		return true
	}

	s.handlers.Go(func() {
		switch c, ok := s.await(d, start); {
		case c.Outcome == store.Done:
			s.answer(arrived, nil)
		case !ok, c.Outcome == store.Returned && (s.life.isEnding() || takenBack(arrived)):
			arrived.Nack()
		default: // also after the broker's ack deadline, or the next delivery would overrun it, too
			s.answer(arrived, s.storeOnFailure(a, c, until))
		}
	})

	return true
}

// takenBack reports whether a subscriber of brokers/ has taken a message back. Only these say why, and have no ack deadline. If it
// was stored, it would lose its place to those behind it.
func takenBack(msg *message.Message) bool {
	why := context.Cause(msg.Context())

	return why != nil && !errors.Is(why, context.Canceled) && !errors.Is(why, context.DeadlineExceeded)
}

// answer acks a message to the broker or, if it could not be stored, nacks it.
func (s *subscription) answer(arrived *message.Message, failed error) {
	if failed == nil {
		arrived.Ack()

		return
	}

	if !errors.Is(failed, context.Cause(arrived.Context())) { // otherwise the broker has taken it back
		s.host.Logger.Error("Inbox could not store a message and nacks it; check the database, or fix its producer", failed, s.fields().Add(watermill.LogFields{
			"message_uuid": identity.Printable(arrived.UUID),
		}))
	}

	store.Sleep(s.life.receiving, nackPause)
	arrived.Nack()
}

// storeOnFailure stores a message after its first attempt, as if it had been leased for that, and then records the outcome.
// It does not wait for the database any longer than until.
func (s *subscription) storeOnFailure(a store.Arrival, c completion, until time.Time) error {
	var (
		d      = c.delivery
		lease  = s.newLease()
		stored []store.Result
	)

	waiting, cancel := context.WithDeadline(a.Message.Context(), until)
	defer cancel()
	defer context.AfterFunc(s.life.receiving, cancel)()

	a.Lease = true

	if err := s.sizeLimit.check(a.Message); err != nil {
		return err
	}

	err := s.retryWhileLocked(waiting, func() error {
		return s.hold(waiting, s.life.messages, func(ctx context.Context) (err error) {
			stored, _, err = s.host.DB.Queue.Store(ctx, s.topic, &lease, []store.Arrival{a})

			return err
		})
	})
	if err != nil {
		return err
	}

	switch stored[0] {
	case store.StoredLeased:
		d.mu.Lock() // the handler may go on after its nack
		d.lease = &held{Token: store.Token{Key: a.Key, Owner: lease.Owner, Number: lease.Number}, attempts: 1}
		d.mu.Unlock()

		c.hasNoSlot = true
		s.complete(c)
	case store.StoredDue: // the event is processed, and its outputs are to be published
		s.backlog.wakeUp()
	case store.StoredBefore:
		s.host.Hooks.Duplicate(a.Message.Context(), a.Event.Event)
	}

	return nil
}
