// Package msgstate tells what has happened to a message outside the inbox: whether it has been acked, nacked, cancelled
// or delayed, and whether a router has taken its handler's returned messages. It learns from the linked version of
// Watermill which values the router puts into a message's context.
package msgstate

import (
	"context"
	"errors"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
)

// Context returns a context with the values that a router sets for its handlers, such as the subscribed topic.
// Messages are stored before they reach a router, but functions like those of WithEventID and WithSource must find the
// same values as in the middleware, or the event would have another identity. Only Watermill's router can set these
// values, so a router handles one message to get them.
func Context(handler, topic string) (context.Context, error) {
	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	if err != nil {
		return nil, err
	}

	found := make(chan context.Context, 1)

	router.AddConsumerHandler(handler, topic, oneMessage{}, func(msg *message.Message) error {
		found <- context.WithoutCancel(msg.Context())

		return nil
	})

	if err := router.Run(context.Background()); err != nil { // Run returns when its only handler has stopped
		return nil, err
	}

	select {
	case ctx := <-found:
		return ctx, nil
	default:
		return nil, errors.New("router did not run")
	}
}

// LacksPublisher reports whether a message's context belongs to a handler from Router.AddConsumerHandler.
func LacksPublisher(ctx context.Context) bool {
	name := message.PublisherNameFromCtx(ctx)

	return name != "" && name == absentPublisher()
}

// absentPublisher returns the name of the router's unexported stand-in for a publisher, or "" if that cannot be found
// out.
var absentPublisher = sync.OnceValue(func() string {
	ctx, err := Context("probe", "probe")
	if err != nil {
		return ""
	}

	return message.PublisherNameFromCtx(ctx)
})

// oneMessage is a subscriber that delivers a single, empty message.
type oneMessage struct{}

func (oneMessage) Subscribe(context.Context, string) (<-chan *message.Message, error) {
	messages := make(chan *message.Message, 1)
	messages <- message.NewMessage("", nil)
	close(messages)

	return messages, nil
}

func (oneMessage) Close() error { return nil }
