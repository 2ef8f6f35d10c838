package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
)

// startRouter runs a router with the handler that add adds, and returns that handler's subscriber.
func startRouter(ctx context.Context, add func(*message.Router, message.Subscriber)) (_ channelSubscriber, stop func() error, _ error) {
	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	if err != nil {
		return nil, nil, err
	}

	messages := make(channelSubscriber)
	add(router, messages)

	wait, err := runRouter(ctx, router)
	if err != nil {
		return nil, nil, err
	}

	return messages, func() error {
		close(messages) // the router stops with its last handler

		return wait()
	}, nil
}

// runRouter returns when the router is running. wait returns when it has stopped.
func runRouter(ctx context.Context, router *message.Router) (wait func() error, _ error) {
	stopped := make(chan error, 1)

	go func() { stopped <- router.Run(context.WithoutCancel(ctx)) }()

	select {
	case <-router.Running():
		return func() error { return <-stopped }, nil
	case err := <-stopped:
		return nil, fmt.Errorf("starting the router: %w", err)
	}
}

// channelSubscriber delivers the messages that are sent to it.
type channelSubscriber chan *message.Message

func (s channelSubscriber) Subscribe(context.Context, string) (<-chan *message.Message, error) {
	return s, nil
}

func (channelSubscriber) Close() error { return nil }

var errNacked = errors.New("the message was nacked")

// deliver sends a message with this UUID, and waits for the answer.
func (s channelSubscriber) deliver(ctx context.Context, id string) error {
	return s.deliverPayload(ctx, id, nil)
}

func (s channelSubscriber) deliverPayload(ctx context.Context, id string, payload []byte) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	msg := message.NewMessageWithContext(ctx, id, payload)
	s <- msg

	select {
	case <-msg.Acked():
		return nil
	case <-msg.Nacked():
		return errNacked
	}
}
