package inbox

import "github.com/ThreeDotsLabs/watermill/message"

// FailuresOnly stands in for the plain poison queue of earlier READMEs.
func FailuresOnly(poisonQueue message.HandlerMiddleware) message.HandlerMiddleware {
	return poisonQueue
}
