package remedies_test

import (
	"context"
	"errors"
	"time"

	"github.com/watermill-inbox/inbox"
)

func mailAll(ctx context.Context, recipientIDs []string, send sendFunc) error {
	event, _ := inbox.EventFromContext(ctx)

	var failures []error

	for _, id := range recipientIDs { // no id may occur twice
		_, err := inbox.Once(ctx, "mail "+id, func(ctx context.Context) ([]byte, error) {
			return nil, send(ctx, id, keyOfCall(event, id))
		})
		if errors.Is(err, errTooManyRequests) { // the provider would refuse the other recipients too
			return inbox.RetryAfter(ctx, time.Second, err)
		}

		failures = append(failures, err)
	}

	return errors.Join(failures...) // nil if all have succeeded
}

var errTooManyRequests = errors.New("429 Too Many Requests") // an error of send
