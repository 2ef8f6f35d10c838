package otelinbox_test

import (
	"context"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/otelinbox"
)

// delivering is a subscriber with these messages.
type delivering chan *message.Message

func (d delivering) Subscribe(context.Context, string) (<-chan *message.Message, error) {
	return d, nil
}

func (d delivering) Close() error { return nil }

func TestAMessageThatNobodyReceivesIsNackedWhenItIsGivenUp(t *testing.T) {
	t.Parallel()

	telemetry, err := otelinbox.New()
	if err != nil {
		t.Fatal(err)
	}

	in := make(delivering)
	defer close(in)

	if _, err := telemetry.Subscriber(in).Subscribe(t.Context(), "orders"); err != nil {
		t.Fatal(err)
	}

	ctx, giveUp := context.WithCancel(t.Context())
	msg := message.NewMessage("1", nil)
	msg.SetContext(ctx)
	in <- msg

	giveUp()
	<-msg.Nacked()
}

// initializing is a subscriber that has something to initialize.
type initializing struct {
	delivering

	initialize func(topic string) error
}

func (s initializing) SubscribeInitialize(topic string) error { return s.initialize(topic) }

func TestATracedSubscriberIsInitializedLikeTheWrappedSubscriber(t *testing.T) {
	t.Parallel()

	telemetry, err := otelinbox.New()
	if err != nil {
		t.Fatal(err)
	}

	initialize := func(sub message.Subscriber) error {
		return telemetry.Subscriber(sub).(message.SubscribeInitializer).SubscribeInitialize("orders")
	}

	var got string

	refused := errors.New("the queue cannot be declared")
	err = initialize(initializing{initialize: func(topic string) error {
		got = topic

		return refused
	}})

	if got != "orders" || !errors.Is(err, refused) {
		t.Errorf("initialized %q with the result %v, want orders and the subscriber's error", got, err)
	}

	if err := initialize(make(delivering)); err != nil {
		t.Errorf("a subscriber that needs no initialization: %v", err)
	}
}
