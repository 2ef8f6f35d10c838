package identity

import "strings"

// IDOf returns the id of a message with this metadata and UUID, as the inbox finds it by default. It skips unset values
// (see [IsPlaceholder]), and may return "".
func IDOf(metadata map[string]string, uuid string) string {
	for _, key := range idKeys {
		if id := metadata[key]; !IsPlaceholder(id) {
			return id
		}
	}

	if IsPlaceholder(uuid) {
		return ""
	}

	return uuid
}

// SourceOf returns the event's source from the metadata, or "".
func SourceOf(metadata map[string]string) string { return firstOf(metadata, sourceKeys) }

// TypeOf returns the event's type from the metadata, or "".
func TypeOf(metadata map[string]string) string { return firstOf(metadata, typeKeys) }

func firstOf(metadata map[string]string, keys []string) string {
	for _, key := range keys {
		if v := metadata[key]; v != "" {
			return v
		}
	}

	return ""
}

// Metadata keys that the inbox looks for by default, in this order. The CloudEvents attributes have a spelling per
// protocol binding: Kafka, HTTP headers as sent and in canonical form (also used by NATS), and the two forms of AMQP
// 1.0. A message that was bridged from another broker may keep its spelling.
var (
	idKeys     = append([]string{"event_id"}, cloudEventsKeys("id")...)
	sourceKeys = append([]string{"event_source"}, cloudEventsKeys("source")...)
	typeKeys   = append(append([]string{"event_type"}, cloudEventsKeys("type")...), "name")
)

func cloudEventsKeys(attribute string) []string {
	return []string{
		"ce_" + attribute,
		"ce-" + attribute,
		"Ce-" + strings.ToUpper(attribute[:1]) + attribute[1:],
		"cloudEvents_" + attribute,
		"cloudEvents:" + attribute,
	}
}

// IsPlaceholder reports whether id is blank, or is the text that a producer's language prints for an unset value. All
// events of such a producer would share this id, and every event after the first would be dropped as a duplicate.
func IsPlaceholder(id string) bool {
	const (
		nilUUID    = "00000000-0000-0000-0000-000000000000"
		nilUUIDHex = "00000000000000000000000000000000"
		nilULID    = "00000000000000000000000000"
	)

	id = strings.TrimSpace(id)
	switch id {
	case "", "None", "<nil>", nilUUID, "{" + nilUUID + "}", "urn:uuid:" + nilUUID, nilUUIDHex, nilULID:
		return true
	default:
		return strings.EqualFold(id, "null") || strings.EqualFold(id, "undefined")
	}
}

// IsRequest reports whether a message with this metadata is a request of Watermill's requestreply component. A repeated
// request means that the reply was lost, so the inbox keeps replies after it has published them.
func IsRequest(metadata map[string]string) bool {
	return metadata[OperationKey] != ""
}

// OperationKey is requestreply.OperationIDMetadataKey, which a request and its replies share.
const OperationKey = "_watermill_requestreply_op_id"
