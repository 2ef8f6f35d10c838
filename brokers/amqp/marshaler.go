package amqp

import (
	"cmp"
	"errors"
	"reflect"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	amqp "github.com/rabbitmq/amqp091-go"
)

// These metadata keys hold the properties of an AMQP message. [Marshaler] sets a key if the message has the property
// and no header of the same name. For messages from Watermill's publisher, it sets only the user id. Use
// wmamqp.IsMessageRedelivered to detect a redelivery.
const (
	MetadataMessageID       = "amqp_message_id"
	MetadataExchange        = "amqp_exchange"
	MetadataRoutingKey      = "amqp_routing_key"
	MetadataContentType     = "amqp_content_type"
	MetadataContentEncoding = "amqp_content_encoding"
	MetadataType            = "amqp_type"
	MetadataAppID           = "amqp_app_id"
	MetadataUserID          = "amqp_user_id" // RabbitMQ checks it, so it is never taken from a header
	MetadataCorrelationID   = "amqp_correlation_id"
	MetadataReplyTo         = "amqp_reply_to"
	MetadataTimestamp       = "amqp_timestamp" // RFC 3339, UTC
	// MetadataCC holds the CC header, in which a producer lists additional routing keys. The header is renamed because
	// RabbitMQ rejects a CC header of type string, so a handler or a poison queue could not republish the message.
	MetadataCC = "amqp_cc"
)

// ErrNoDelivery is returned for the zero Delivery that a closed channel yields. It makes Watermill's subscriber
// reconnect instead of delivering an empty message.
var ErrNoDelivery = errors.New("amqp: no delivery, the channel is closed")

// Marshaler is a Marshaler for Watermill's amqp.Config. The zero value is ready to use. The fields of the embedded
// marshaler keep their meaning. Marshaler is safe for concurrent use.
type Marshaler struct {
	wmamqp.DefaultMarshaler
}

var _ wmamqp.Marshaler = Marshaler{}

// Unmarshal turns a delivery into a Watermill message. The UUID comes from Watermill's UUID header or, if that is
// missing, from the message-id property. It may be empty.
//
// Headers become metadata: strings and byte arrays byte for byte, numbers in decimal, booleans as true and false,
// timestamps in RFC 3339 and UTC, void as an empty string, arrays and tables (such as x-death) as JSON with sorted
// keys. The only error is [ErrNoDelivery].
func (m Marshaler) Unmarshal(delivery amqp.Delivery) (*message.Message, error) {
	if reflect.ValueOf(delivery).IsZero() {
		return nil, ErrNoDelivery
	}

	uuidKey := cmp.Or(m.MessageUUIDHeaderKey, wmamqp.DefaultMessageUUIDHeaderKey)

	// Read the UUID before PreprocessDelivery runs, as the embedded marshaler does.
	uuid := text(delivery.Headers[uuidKey])

	if m.PreprocessDelivery != nil {
		delivery = m.PreprocessDelivery(delivery)
	}

	metadata := make(message.Metadata, len(delivery.Headers))

	for key, value := range delivery.Headers {
		if key == uuidKey {
			continue
		}

		if _, list := value.([]any); list && key == "CC" {
			key = MetadataCC
		}

		metadata[key] = text(value)
	}

	delete(metadata, MetadataUserID)

	if delivery.UserId != "" {
		metadata[MetadataUserID] = delivery.UserId
	}

	if uuid == "" { // the message is not from Watermill's publisher
		uuid = delivery.MessageId
		addProperties(metadata, delivery)
	}

	msg := message.NewMessage(uuid, delivery.Body)
	msg.Metadata = metadata

	return msg, nil
}

func addProperties(metadata message.Metadata, delivery amqp.Delivery) {
	set := func(key, value string) {
		if _, taken := metadata[key]; !taken && value != "" {
			metadata[key] = value
		}
	}

	set(MetadataMessageID, delivery.MessageId)
	set(MetadataExchange, delivery.Exchange)
	set(MetadataRoutingKey, delivery.RoutingKey)
	set(MetadataContentType, delivery.ContentType)
	set(MetadataContentEncoding, delivery.ContentEncoding)
	set(MetadataType, delivery.Type)
	set(MetadataAppID, delivery.AppId)
	set(MetadataCorrelationID, delivery.CorrelationId)
	set(MetadataReplyTo, delivery.ReplyTo)

	if !delivery.Timestamp.IsZero() {
		set(MetadataTimestamp, timeText(delivery.Timestamp))
	}
}

// MessageID is a function for inbox.WithEventID. It returns the id that [Marshaler] found: Watermill's UUID or the
// message-id property. By default the inbox prefers the header "event_id" and the CloudEvents id. Use MessageID if your
// producers send such headers with another meaning.
func MessageID(msg *message.Message) string { return msg.UUID }
