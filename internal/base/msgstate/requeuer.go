package msgstate

import (
	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"
)

// The name of the handler that Watermill's requeuer adds to a router, and the metadata in which it counts its passes.
const (
	requeuerName       = "requeuer"
	requeuerRetriesKey = "_watermill_requeuer_retries"
)

// IsWithRequeuer reports whether Watermill's requeuer is about to publish msg again. An event keeps its id on each way
// through the requeuer, so none of these messages is a duplicate. The handler's name alone could be a user's choice.
func IsWithRequeuer(msg *message.Message) bool {
	hasComeBack := msg.Metadata[PoisonReasonKey] != "" || msg.Metadata[requeuerRetriesKey] != "" ||
		msg.Metadata[delay.DelayedUntilKey] != ""

	return hasComeBack && message.HandlerNameFromCtx(msg.Context()) == requeuerName
}

// PoisonedBy returns the handler that has failed at msg, if msg is a poison copy that has not returned to its topic.
func PoisonedBy(msg *message.Message) string {
	handler := msg.Metadata[PoisonHandlerKey]
	if handler == "" {
		return ""
	}

	isInItsTopic := msg.Metadata[PoisonTopicKey] == message.SubscribeTopicFromCtx(msg.Context())
	if isInItsTopic || msg.Metadata[requeuerRetriesKey] != "" {
		return ""
	}

	return handler
}
