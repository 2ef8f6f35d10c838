package datalayers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"
)

type order struct {
	OrderID     string `json:"order_id"`
	AmountCents int64  `json:"amount_cents"`
}

func decode(msg *message.Message) (o order, err error) {
	if err := json.Unmarshal(msg.Payload, &o); err != nil {
		return o, fmt.Errorf("decoding an order: %w", err)
	}

	return o, nil
}

// onOrder returns a handler that calls fn with the message's context, which leads to the transaction.
func onOrder(fn func(ctx context.Context, o order) error) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		o, err := decode(msg)
		if err != nil {
			return err
		}

		return fn(msg.Context(), o)
	}
}

// errNoInbox is returned if the middleware is missing. Without this check, a handler might write without the inbox, and
// nobody would notice.
var errNoInbox = errors.New("no inbox in front of this handler")
