package remedies_test

import (
	"context"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
)

func splitCampaign(ctx context.Context, events message.Publisher, mails []message.Payload) error {
	for _, mail := range mails {
		if err := events.Publish("mails", message.NewMessageWithContext(ctx, watermill.NewULID(), mail)); err != nil {
			return err
		}
	}

	return nil
}
