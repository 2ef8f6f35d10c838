package running

import (
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Numbered returns n ids, which are format with the numbers from 0 to n-1.
func Numbered(format string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprintf(format, i))
	}

	return ids
}

// UUIDs returns the UUIDs of messages, in order.
func UUIDs(messages []*message.Message) (ids []string) {
	for _, msg := range messages {
		ids = append(ids, msg.UUID)
	}

	return ids
}
