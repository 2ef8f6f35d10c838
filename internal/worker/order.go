package worker

import (
	"context"
	"maps"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/outage"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// With WithStoreOnFailure, the order of a key rests on two rules:
//
//  1. A message has its turn when the previous message of its key has been acked, and so is committed or stored.
//     The subscribers of brokers/ give each message a ticket (see package ordering). A ticket may replace this rule,
//     because it makes the message wait for its predecessor inside the inbox.
//  2. In its turn, a message is stored if its key is occupied, which means that earlier messages of the key are in the
//     table (see [store.OccupiedKeys]). The queue then keeps its order. Otherwise the message is handled.
//
// takeInTurn gets each arriving message. It dispatches the message at once if it can. Otherwise takeAfter waits for the
// message's turn on another goroutine. Normally the event's claim notices an occupied key, and storeBehind then stores
// the message. If the claim would come too late, a query tests the key before the dispatch. A redelivered message is
// stored before its attempt, which also tests the key. See needsLookup.
//
// For example, A and B have the same key. A is dispatched, and B waits. A fails, and is stored and acked. Now B has its
// turn, but A holds the key, so B is stored behind A.

// takeInTurn dispatches or stores an arriving message after the earlier messages of its ordering key
// (WithStoreOnFailure). It returns false if the caller has to store the message now.
func (s *subscription) takeInTurn(arrived *message.Message) bool {
	a := s.identify(arrived)
	if a.OrderingKey == 0 {
		dispatched := s.dispatchUnstored(a)
		if !dispatched && s.isOrderUndeclared() && s.slots.isPaused() {
			s.host.Advice.Warn(advice.PauseWithoutOrder, s.consumer)
		}

		return dispatched
	}

	var (
		previous         = s.turns.join(a.OrderingKey, arrived)
		previousAnswered = previous == turn{}
		ticket           = ticketOf(arrived)
		hasTurn          = previousAnswered && !ticket.MustWait() && !ticket.PredecessorFailed()
	)

	switch {
	case s.life.isEnding(): // the ending may have nacked an earlier message, which this message must not overtake
		arrived.Nack()

		return true
	case hasTurn && !s.mayDispatchUnstored(a): // the message has to go through the table, and need not wait
		return false
	case (hasTurn || previous.precedes(ticket)) && !s.needsLookup(a):
		// The message needs no query, and need not wait here: either it has its turn, or its ticket makes it wait
		// inside the inbox.
		dispatched := s.dispatchUnstored(a)
		if dispatched {
			return true
		}
	}

	s.receiver.storing.Go(func() { s.takeAfter(previous, ticket, a) })

	return true
}

// takeAfter waits until the previous turn is over, and then dispatches or stores the message.
func (s *subscription) takeAfter(previous turn, ticket *ordering.Ticket, a queue.Arrival) {
	previousAcked := previous.answer.Await(s.life.receiving)
	if !previousAcked || s.life.isEnding() { // the broker has to deliver both messages again
		nackInOrder(a.Message)

		return
	}

	hasTurn := ticket.AwaitTurn()
	if !hasTurn { // the ticket has nacked the message
		return
	}

	occupied := s.needsLookup(a) && s.mayBeOccupied(a)
	if !occupied && s.dispatchUnstored(a) {
		return
	}

	_ = s.storeAlone(a) // storeAlone logs its error, and nacks the message
}

// nackInOrder returns a message to the broker although nothing is wrong with it.
func nackInOrder(arrived *message.Message) {
	if ticket := ticketOf(arrived); ticket != ordering.Unordered {
		ticket.NackAfterPredecessor()
	} else {
		arrived.Nack()
	}
}

// needsLookup reports whether the database has to be asked if the message's key is occupied, before the message is
// dispatched. Two kinds of messages need no such query:
//
//   - A message whose event is claimed before the handler is called, as the middleware does. The claim tests the key.
//     The claim of InTx does not suffice, because it comes when the handler is already running, or never.
//   - A redelivered message. It is stored before its attempt, which tests the key too.
func (s *subscription) needsLookup(a queue.Arrival) bool {
	claimsBeforeHandler := s.wrapped || s.underMiddleware.Load()

	return !claimsBeforeHandler && !isRedelivered(a.Message)
}

// mayBeOccupied asks the database whether an ordering key is occupied. After an error it returns true, because storing
// the message always keeps the order, and waits out an outage.
func (s *subscription) mayBeOccupied(a queue.Arrival) bool {
	ctx, cancel := context.WithTimeout(s.life.receiving, s.host.DB.Timing.Statement)
	defer cancel()

	occupied, err := s.host.DB.FindOccupied(ctx, []store.OrderingKey{a.OrderingKey}, a.ShardKey)

	return err != nil || occupied[a.OrderingKey]
}

// storeAlone stores a message that has its turn, and answers the broker.
func (s *subscription) storeAlone(a queue.Arrival) (err error) {
	if isRedelivered(a.Message) {
		defer s.noteRedelivery()
	}

	err = s.sizeLimit.check(a.Message)
	if err == nil {
		waiting, cancel := context.WithTimeout(s.life.receiving, outage.LongestHold)
		defer cancel()

		lease := s.newLease()
		a.Received = []*message.Message{a.Message}
		err = s.retryWhileLocked(waiting, func() error { return s.store(&lease, []queue.Arrival{a}) })
	}

	if err != nil {
		s.answer(a.Message, err)
	}

	return err
}

// storeBehind stores a message whose claim found its ordering key occupied. The message with the next ticket waits for
// the outcome.
func (s *subscription) storeBehind(d *delivery) {
	ticket := ticketOf(d.arrived)

	hasTurn := ticket.AwaitTurn()
	if !hasTurn {
		return
	}

	err := s.storeAlone(queue.Arrival{Event: d.Event, OrderingKey: d.row.orderingKey, Message: d.arrived})
	ticket.RecordOutcome(err)
}

// completeInTurn completes a message that storeLeased has stored. If it has an ordering key, completeInTurn waits for
// the database: otherwise the next message could find the key occupied by a finished message, and a busy key might
// never be handled directly again. It also waits for a large message, so that the broker's prefetch bounds the memory.
func (s *subscription) completeInTurn(c completion) {
	s.complete(c)

	if d := c.delivery; d.forgotten != nil {
		select {
		case <-d.forgotten:
		case <-s.life.receiving.Done():
		}
	}
}

// noteMiddleware records that the handler runs under the middleware, see needsLookup.
func (s *subscription) noteMiddleware(state attempt.State) {
	if state.UnderMiddleware && !s.underMiddleware.Load() {
		s.underMiddleware.Store(true)
	}
}

// ticketOf returns the ticket of a broker's message, or [ordering.Unordered]. It checks whose ticket it has found,
// because an in-memory Pub/Sub may pass on the context of another message, with that message's ticket.
func ticketOf(arrived *message.Message) *ordering.Ticket {
	if ticket := ordering.FromContext(arrived.Context()); ticket.BelongsTo(arrived) {
		return ticket
	}

	return ordering.Unordered
}

// turns has the last message that has arrived for each ordering key. Only the goroutine of storeAll uses it.
type turns struct {
	last    map[store.OrderingKey]turn
	sweepAt int // the size of last at which join removes the answered messages
}

// join makes msg the last message of its key. It returns the turn of the previous message, or the zero turn if that
// message has been answered.
func (ts *turns) join(key store.OrderingKey, msg *message.Message) (previous turn) {
	const smallestSweep = 256

	if ts.last == nil {
		ts.last = make(map[store.OrderingKey]turn)
	}

	if len(ts.last) >= ts.sweepAt {
		maps.DeleteFunc(ts.last, func(_ store.OrderingKey, t turn) bool { return t.answer.IsGiven() })
		ts.sweepAt = max(2*len(ts.last), smallestSweep)
	}

	if last := ts.last[key]; !last.answer.IsGiven() {
		previous = last
	}

	ts.last[key] = turn{answer: msgstate.AnswerOf(msg), ticket: ticketOf(msg)}

	return previous
}

// turn tells when a broker's message has been answered. The zero value stands for a key without an earlier message.
type turn struct {
	answer msgstate.Answer
	ticket *ordering.Ticket
}

// precedes reports whether a ticket already makes its message follow this turn.
func (t turn) precedes(next *ordering.Ticket) bool {
	return t.ticket != nil && t.ticket != ordering.Unordered && t.ticket.Outcome() == next.Predecessor()
}
