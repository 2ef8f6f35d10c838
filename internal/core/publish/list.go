package publish

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
)

// List decodes an event's stored outputs for operators, in the order in which they are published. See [DestinationOf].
func List(encoded []byte) ([]*message.Message, error) {
	outputs, err := wire.DecodeOutputs(encoded)

	var all []*message.Message

	for _, p := range outputs.Kept {
		ctx := context.WithValue(context.Background(), destinationKey{}, Destination{p.Publisher, p.Topic})
		for _, msg := range p.Messages {
			msg.SetContext(ctx)
			all = append(all, msg)
		}
	}

	return append(all, outputs.Returned...), err
}

// DestinationOf returns the destination of a message from [List]. It returns false for a message that a handler
// returned.
func DestinationOf(msg *message.Message) (Destination, bool) {
	d, ok := msg.Context().Value(destinationKey{}).(Destination)

	return d, ok
}

type destinationKey struct{}
