package remedies_test

import (
	"github.com/ThreeDotsLabs/watermill/message"
)

func consumerOf(msg *message.Message) string {
	switch name := message.HandlerNameFromCtx(msg.Context()); name {
	case "worker-1", "worker-2", "worker-3", "worker-4":
		return "worker"
	default:
		return name
	}
}
