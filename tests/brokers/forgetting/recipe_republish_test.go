package forgetting_test

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

func republish(ctx context.Context, ib *inbox.Inbox, pub message.Publisher, keys ...inbox.Key) error {
	for letter, err := range ib.Entries(ctx, inbox.Filter{Keys: keys, State: inbox.StateDead}) {
		if err == nil && letter.Refused {
			err = pub.Publish(letter.Topic, letter.Message)
		}

		if err != nil {
			return err
		}
	}

	return nil
}
