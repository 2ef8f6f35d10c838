package ordering_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/ordering"
)

var errHandler = errors.New("the handler failed")

// delivery is a dispatched message with its ticket.
type delivery struct {
	*ordering.Ticket

	msg        *message.Message
	dispatches int // how often the subscriber was asked for the next message
}

// dispatch returns n consecutive messages of one ordering key, as a subscriber would prepare them.
func dispatch(n int) (deliveries []*delivery) {
	ticket := ordering.Start("customer")

	for range n {
		ticket = ticket.Next()
		d := &delivery{Ticket: ticket, msg: message.NewMessage("id", nil)}
		d.msg.SetContext(ticket.NewContext(context.Background(), d.msg, func() { d.dispatches++ }))
		deliveries = append(deliveries, d)
	}

	return deliveries
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// turn is what a ticket knows about its predecessor.
type turn struct{ mustWait, predecessorFailed bool }

var (
	ready   = turn{}
	waiting = turn{mustWait: true}
	failed  = turn{predecessorFailed: true}
)

func requireTurns(t *testing.T, deliveries []*delivery, want ...turn) {
	t.Helper()

	for i, d := range deliveries {
		if got := (turn{d.MustWait(), d.PredecessorFailed()}); got != want[i] {
			t.Errorf("message %d: got %+v, want %+v", i, got, want[i])
		}

		if done := isClosed(d.PredecessorDone()); done == want[i].mustWait {
			t.Errorf("message %d: PredecessorDone is closed: %t, want %t", i, done, !done)
		}
	}
}

func TestTicketASuccessGivesTheTurnOnlyToTheNextMessage(t *testing.T) {
	t.Parallel()

	line := dispatch(3)
	requireTurns(t, line, ready, waiting, waiting)

	line[0].RecordOutcome(nil)
	requireTurns(t, line, ready, ready, waiting)

	line[1].RecordOutcome(nil)
	requireTurns(t, line, ready, ready, ready)
}

func TestTicketAFailurePassesThroughAMessageWithoutAnError(t *testing.T) {
	t.Parallel()

	line := dispatch(3)
	line[0].RecordOutcome(errHandler)
	requireTurns(t, line, ready, failed, waiting)

	line[1].RecordOutcome(nil)
	requireTurns(t, line, ready, failed, failed)
}

func TestTicketAFailureDoesNotAffectEarlierMessages(t *testing.T) {
	t.Parallel()

	line := dispatch(3)
	line[1].RecordOutcome(errHandler)
	requireTurns(t, line, ready, waiting, failed)

	line[0].RecordOutcome(nil)
	requireTurns(t, line, ready, ready, failed)
}

func TestTicketOnlyTheFirstOutcomeCounts(t *testing.T) {
	t.Parallel()

	retried := dispatch(2)
	retried[0].RecordOutcome(errHandler)
	retried[0].RecordOutcome(nil)
	requireTurns(t, retried, ready, failed)

	committed := dispatch(2)
	committed[0].RecordOutcome(nil)
	committed[0].RecordOutcome(errHandler)
	requireTurns(t, committed, ready, ready)
}

func TestTicketAwaitTurnHandlesInOrderAndNacksEverythingAfterAFailure(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		const failing = 2

		var handled []int // the tickets alone protect this slice from races

		line := dispatch(5)
		handle := func(i int) {
			if !line[i].AwaitTurn() {
				return
			}

			var err error
			if i == failing {
				err = errHandler
			}

			handled = append(handled, i)
			line[i].RecordOutcome(err)
		}

		for i := range slices.Backward(line) {
			go handle(i)

			synctest.Wait() // so every later message arrives before its predecessor
		}

		if want := []int{0, 1, 2}; !slices.Equal(handled, want) {
			t.Errorf("handled %v, want %v", handled, want)
		}

		for i, d := range line {
			if nacked, want := isClosed(d.msg.Nacked()), i > failing; nacked != want || d.WasRefused() != want {
				t.Errorf("message %d: nacked %t and refused %t, want %t", i, nacked, d.WasRefused(), want)
			}
		}
	})
}

func TestTicketNackAfterPredecessorFailsTheNextMessageAtOnce(t *testing.T) {
	t.Parallel()

	line := dispatch(3)
	line[1].NackAfterPredecessor()
	line[1].RecordOutcome(nil) // outer middlewares see no error

	requireTurns(t, line, ready, waiting, failed)
}

func TestTicketKeepNextDisablesDispatchNextForItsOwnMessage(t *testing.T) {
	t.Parallel()

	line := dispatch(2)
	line[0].KeepNext()

	for i, want := range []int{0, 1} {
		line[i].DispatchNext()

		if got := line[i].dispatches; got != want {
			t.Errorf("message %d: %d dispatches, want %d", i, got, want)
		}
	}
}

func TestTicketNextKeepsTheKeyAndFollowsTheOutcome(t *testing.T) {
	t.Parallel()

	line := dispatch(2)

	if got := line[1].Key(); got != "customer" {
		t.Errorf("got the key %q, want customer", got)
	}

	if line[1].Predecessor() != line[0].Outcome() || line[1].Outcome() == line[0].Outcome() {
		t.Error("the second message must follow the outcome of the first message, and have its own outcome")
	}
}

func TestTicketADerivedMessageHasTheTicketButDoesNotOwnIt(t *testing.T) {
	t.Parallel()

	d := dispatch(1)[0]
	derived := message.NewMessageWithContext(d.msg.Context(), d.msg.UUID, nil)

	ticket := ordering.FromContext(derived.Context())
	if ticket != d.Ticket {
		t.Fatal("the context has another ticket")
	}

	if !ticket.BelongsTo(d.msg) || ticket.BelongsTo(derived) {
		t.Error("the ticket must belong to the dispatched message only")
	}
}

func TestUnorderedMessagesDoNotAffectEachOther(t *testing.T) {
	t.Parallel()

	ticket := ordering.FromContext(t.Context())
	if ticket != ordering.Unordered {
		t.Fatal("a context without a ticket must have the ticket Unordered")
	}

	ticket.DispatchNext()
	ticket.RecordOutcome(errHandler)

	requireTurns(t, []*delivery{{Ticket: ticket}, {Ticket: ticket.Next()}, dispatch(1)[0]}, ready, ready, ready)
}
