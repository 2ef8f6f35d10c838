package forgetting_test

import (
	"context"
	"fmt"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

func republish(ctx context.Context, ib *inbox.Inbox, pub message.Publisher, keys ...inbox.Key) error {
	var letters []inbox.Entry

	for letter, err := range ib.Entries(ctx, inbox.Filter{State: inbox.StateDead}) {
		if err != nil {
			return err
		}

		if letter.Refused {
			letters = append(letters, letter)
		}
	}

	for _, letter := range letters {
		if len(keys) > 0 && !slices.Contains(keys, letter.Key) {
			continue
		}

		isTwin := func(other inbox.Entry) bool {
			return other.Event.Consumer != letter.Event.Consumer && other.Topic == letter.Topic &&
				other.Message.UUID != letter.Message.UUID && slices.Equal(other.Message.Payload, letter.Message.Payload)
		}
		if slices.ContainsFunc(letters, isTwin) {
			return fmt.Errorf("another consumer has the message of %s under another id; use deliver", letter.Key)
		}

		if err := pub.Publish(letter.Topic, letter.Message); err != nil {
			return err
		}
	}

	return nil
}
