//go:build current

package main

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

type offsetKey struct{}

// The current version stores broker data with its messages, as it does behind Kafka. Released versions must still read them.
func init() {
	bridge.StoreContextValue[int64]("test.offset", offsetKey{})

	subscribed = context.WithValue(subscribed, offsetKey{}, int64(42))
}
