package forgetting_test

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

func republish(ctx context.Context, ib *inbox.Inbox, pub message.Publisher, keys ...inbox.Key) error {
	for letter, err := range ib.Entries(ctx, inbox.Filter{Keys: keys, State: inbox.StateDead}) {
		switch {
		case err != nil:
			return err
		case !letter.Refused:
			continue
		case letter.Message.Metadata.Get("_inbox_generated_id") != "":
			return fmt.Errorf("the inbox has generated the id of %s; use deliver", letter.Key)
		}

		if err := pub.Publish(letter.Topic, letter.Message); err != nil {
			return err
		}
	}

	return nil
}
