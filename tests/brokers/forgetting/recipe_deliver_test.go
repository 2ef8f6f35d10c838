package forgetting_test

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
)

func deliver(ctx context.Context, letter inbox.Entry, name string, h message.NoPublishHandlerFunc, middlewares ...message.HandlerMiddleware) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	var once sync.Once

	result := errors.New("the letter was not delivered")

	onlyOnce := func(next message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			defer stop()

			once.Do(func() {
				if _, result = next(msg); result == nil && !msg.Ack() {
					result = errors.New("the handler has nacked the message")
				}
			})

			return nil, nil
		}
	}

	private := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	if err := private.Publish(letter.Topic, letter.Message); err != nil {
		return err
	}

	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(onlyOnce, middleware.Recoverer)
	router.AddMiddleware(middlewares...)
	router.AddConsumerHandler(name, letter.Topic, private, func(msg *message.Message) error {
		if ev, _ := inbox.EventFromContext(msg.Context()); ev.Consumer != letter.Event.Consumer {
			return fmt.Errorf("the consumer is %q, but the letter belongs to %q", ev.Consumer, letter.Event.Consumer)
		}

		return h(msg)
	})

	if err := router.Run(ctx); err != nil {
		return err
	}

	return result
}
