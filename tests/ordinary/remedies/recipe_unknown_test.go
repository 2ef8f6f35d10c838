package remedies_test

import (
	"slices"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
)

func isUnknownTo(marshaler cqrs.CommandEventMarshaler, handlers ...cqrs.GroupEventHandler) func(*message.Message) bool {
	var known []string
	for _, h := range handlers {
		known = append(known, marshaler.Name(h.NewEvent()))
	}

	return func(msg *message.Message) bool { return !slices.Contains(known, marshaler.NameFromMessage(msg)) }
}
