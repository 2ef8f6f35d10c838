package attempt

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
)

type fakeMember struct{ name string }

func (*fakeMember) Open() bool { return true }
func (*fakeMember) Abort()     {}

// subscriberSource stands for a subscriber of the inbox.
type subscriberSource struct{ Source }

// fromRouter returns ctx as a router passes it to a handler.
func fromRouter(t *testing.T, ctx context.Context, handler, topic string) (got context.Context) {
	t.Helper()

	messages := make(chan *message.Message, 1)
	messages <- message.NewMessageWithContext(ctx, "e1", nil)

	close(messages)

	router := message.NewDefaultRouter(nil)
	router.AddConsumerHandler(handler, topic, channel(messages), func(msg *message.Message) error {
		got = msg.Context()

		return nil
	})

	if err := router.Run(t.Context()); err != nil {
		t.Fatal(err)
	}

	return got
}

type channel chan *message.Message

func (c channel) Subscribe(context.Context, string) (<-chan *message.Message, error) { return c, nil }
func (channel) Close() error                                                         { return nil }

func TestFrom(t *testing.T) {
	t.Parallel()

	var (
		a             = New(Setup{Source: subscriberSource{}}, State{})
		first, second = &fakeMember{"first"}, &fakeMember{"second"}
		front         = fromRouter(t, a.DispatchContext(t.Context(), "orders", "billing"), "any name", "orders")
		call          = a.CallContext(front, first, nil)
	)

	a.Bind(front, second)

	for name, c := range map[string]struct {
		ctx        context.Context
		attempt    *Attempt
		member     Member
		dispatched bool
	}{
		"an unrelated context":                    {ctx: t.Context()},
		"in front of the handler":                 {front, a, second, true},
		"an earlier call keeps its transaction":   {call, a, first, true},
		"detached":                                {Detach(call), a, nil, true},
		"a published message":                     {Leave(call), a, nil, false},
		"passed on to another topic":              {ctx: fromRouter(t, front, "mailer", "invoices")},
		"passed on to another handler of a topic": {ctx: fromRouter(t, call, "mailer", "orders")},
		"with the values of a finished call":      {KeepValues(front, call), a, second, true},
	} {
		p := From(c.ctx)
		if _, dispatched := p.Dispatched(); p.Attempt != c.attempt || p.Member() != c.member || dispatched != c.dispatched {
			t.Errorf("%s: attempt %p, member %v, dispatched %t", name, p.Attempt, p.Member(), dispatched)
		}
	}

	isFirstCall := func(p *Position) bool { return p.Call == first }

	if passedOn := From(fromRouter(t, call, "mailer", "invoices")); passedOn.Origin(isFirstCall) == nil || passedOn.Enclosing(isFirstCall) != nil {
		t.Error("a context that was passed on must keep its origin, and must not be enclosed by it")
	}
}

type valueKey string

func TestKeepValuesTakesNoCancellationFromTheHandler(t *testing.T) {
	t.Parallel()

	for name, baseOf := range map[string]func(front context.Context) context.Context{
		"derived": func(front context.Context) context.Context {
			return New(Setup{}, State{}).CallContext(front, &fakeMember{}, nil)
		},
		"replaced": func(context.Context) context.Context { return t.Context() },
	} {
		front, cancelFront := context.WithCancelCause(context.WithValue(t.Context(), valueKey("front"), 1))
		handlerCtx, cancel := context.WithCancel(context.WithValue(baseOf(front), valueKey("handler"), 2))
		cancel()
		cancelFront(errHandler)

		kept := KeepValues(front, handlerCtx)
		if kept.Value(valueKey("front")) != 1 || kept.Value(valueKey("handler")) != 2 {
			t.Errorf("%s: a value is lost", name)
		}

		if cause := context.Cause(kept); !errors.Is(cause, errHandler) {
			t.Errorf("%s: the cause is %v", name, cause)
		}
	}
}

// Mocks and loggers print contexts.
func TestAPrintedContextShowsNoFields(t *testing.T) {
	t.Parallel()

	if got := fmt.Sprint(Position{}.addTo(context.Background())); got != "context.Background.WithValue(inbox)" {
		t.Errorf("got %s", got)
	}
}
