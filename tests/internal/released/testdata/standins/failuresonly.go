package inbox

import "github.com/ThreeDotsLabs/watermill/message"

// FailuresOnly stands in for the poison queue of earlier manuals, which also takes interrupted messages.
func FailuresOnly(poisonQueue message.HandlerMiddleware) message.HandlerMiddleware {
	return PlainOnly(poisonQueue)
}
