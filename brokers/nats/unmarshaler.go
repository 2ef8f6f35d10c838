package nats

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	wmjetstream "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/jetstream"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// MetadataCoordinates is the metadata key under which the unmarshalers store a message's coordinates,
// "stream/sequence". An incoming header of that name is dropped, because it refers to the stream from which the message
// was copied.
const MetadataCoordinates = "nats_coordinates"

// MetadataSubject is the metadata key under which the unmarshalers store a message's subject, which differs from the
// topic if the topic contains a wildcard.
const MetadataSubject = "nats_subject"

// MetadataRedelivered is the metadata key that is "true" if JetStream has delivered the message before. [Subscriber]
// and the unmarshalers set it. With inbox.WithStoreOnFailure, such a message is stored before it is handled, since it
// may have crashed the process.
const MetadataRedelivered = "nats_redelivered"

// instructions are the prefixes of the headers with which a publisher tells the stream what to do.
var instructions = []string{
	"Nats-Msg-Id",
	"Nats-Expected-",
	"Nats-TTL",
	"Nats-Rollup",
	"Nats-Schedule",
	"Nats-Batch-",
	"Nats-Incr",
}

// ErrNoMessage is returned for a nil message.
var ErrNoMessage = errors.New("nats: no message")

// Unmarshaler is an Unmarshaler for the SubscriberConfig of Watermill's package pkg/nats. The zero value is ready to
// use, and is safe for concurrent use.
type Unmarshaler struct{}

// JetStreamUnmarshaler is an Unmarshaler for the SubscriberConfig of Watermill's package pkg/jetstream. The zero value
// is ready to use, and is safe for concurrent use.
type JetStreamUnmarshaler struct{}

var (
	_ wmnats.Unmarshaler      = Unmarshaler{}
	_ wmjetstream.Unmarshaler = JetStreamUnmarshaler{}
)

// Unmarshal turns a NATS message into a Watermill message. The UUID comes from Watermill's UUID header or, if that is
// missing, from Nats-Msg-Id. It may be empty. A JetStream message without Watermill's header also gets
// [MetadataCoordinates] and [MetadataSubject]. The only error is [ErrNoMessage].
//
// The other headers become metadata; the values of a repeated header are joined by ", ". JetStream's control headers,
// such as Nats-Msg-Id, Nats-Expected-* and Nats-TTL, are left out: if a handler copied them to its output, the stream
// would drop or refuse that message.
func (Unmarshaler) Unmarshal(msg *nats.Msg) (*message.Message, error) {
	if msg == nil {
		return nil, ErrNoMessage
	}

	meta, err := msg.Metadata()
	if err != nil { // not a JetStream message
		meta = &nats.MsgMetadata{}
	}

	at := coordinates(meta.Stream, meta.Sequence.Stream)

	return toWatermill(msg.Header, msg.Data, msg.Subject, at, meta.NumDelivered), nil
}

// Unmarshal does the same as [Unmarshaler.Unmarshal].
func (JetStreamUnmarshaler) Unmarshal(msg jetstream.Msg) (*message.Message, error) {
	if msg == nil {
		return nil, ErrNoMessage
	}

	meta, err := msg.Metadata()
	if err != nil {
		meta = &jetstream.MsgMetadata{}
	}

	at := coordinates(meta.Stream, meta.Sequence.Stream)

	return toWatermill(msg.Headers(), msg.Data(), msg.Subject(), at, meta.NumDelivered), nil
}

// markRedelivery sets [MetadataRedelivered] on a redelivery. On a first delivery, it removes any value that the
// publisher copied from another message.
func markRedelivery(msg *message.Message, numDelivered uint64) {
	if numDelivered <= 1 {
		delete(msg.Metadata, MetadataRedelivered)

		return
	}

	if msg.Metadata == nil {
		msg.Metadata = message.Metadata{}
	}

	msg.Metadata.Set(MetadataRedelivered, "true")
}

func toWatermill(header nats.Header, data []byte, subject, at string, numDelivered uint64) *message.Message {
	metadata := make(message.Metadata, len(header)+2)

	for key, values := range header {
		instructs := slices.ContainsFunc(instructions, func(beginning string) bool {
			return strings.HasPrefix(key, beginning)
		})
		if !instructs && key != wmnats.WatermillUUIDHdr && key != MetadataCoordinates {
			metadata[key] = strings.Join(values, ", ")
		}
	}

	uuid := header.Get(wmnats.WatermillUUIDHdr)

	if uuid == "" {
		uuid = header.Get(nats.MsgIdHdr)

		if at != "" {
			metadata[MetadataCoordinates] = at
			metadata[MetadataSubject] = subject
		}
	}

	msg := message.NewMessage(uuid, data)
	msg.Metadata = metadata
	markRedelivery(msg, numDelivered)

	return msg
}

// coordinates returns "stream/sequence". That is unambiguous, since the sequence is what follows the last slash.
// Sequences start at 1; 0 means that the client could not read the number.
func coordinates(stream string, sequence uint64) string {
	if stream == "" || sequence == 0 {
		return ""
	}

	return stream + "/" + strconv.FormatUint(sequence, 10)
}
