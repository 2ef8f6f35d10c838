package remedies_test

import (
	"context"
	"errors"

	"github.com/watermill-inbox/inbox"
)

func mailAll(ctx context.Context, recipientIDs []string, send sendFunc) error {
	event, _ := inbox.EventFromContext(ctx)

	var failures []error

	for _, id := range recipientIDs {
		_, err := inbox.Once(ctx, "mail "+id, func(ctx context.Context) ([]byte, error) {
			return nil, send(ctx, id, keyOfCall(event, id))
		})
		failures = append(failures, err)
	}

	return errors.Join(failures...) // nil if all have succeeded
}
