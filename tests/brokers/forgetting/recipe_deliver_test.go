package forgetting_test

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
)

func deliver(ctx context.Context, letter inbox.Entry, h message.NoPublishHandlerFunc, middlewares ...message.HandlerMiddleware) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	var result error

	onlyOnce := func(next message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			defer stop()
			_, result = next(msg)

			return nil, nil
		}
	}

	private := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	if err := private.Publish(letter.Topic, letter.Message); err != nil {
		return err
	}

	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(onlyOnce)
	router.AddMiddleware(middlewares...)
	router.AddConsumerHandler(letter.Event.Consumer, letter.Topic, private, h)

	if err := router.Run(ctx); err != nil {
		return err
	}

	return result
}
