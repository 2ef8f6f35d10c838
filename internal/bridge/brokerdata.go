package bridge

import "github.com/watermill-inbox/inbox/internal/base/brokerdata"

// StoreContextValue makes every attempt at a stored message see the value that a broker's subscriber has set for a
// context key. T must survive a round trip through JSON, and name must never change. Call it only from an init
// function.
func StoreContextValue[T any](name string, key any) { brokerdata.Register[T](name, key) }
