// Package wire encodes messages and events as bytes, for stored outputs, stored messages and dead letters.
//
// The encoding is a sequence of length-prefixed strings (identity.AppendPrefixed). Each message has its UUID, its
// payload, the number of metadata entries, and each entry's key and value, ordered by key. Unlike JSON, this preserves
// every byte, and tells a payload that is nil, such as that of a tombstone in Kafka, from an empty one. Bytes at the
// end are ignored, so that later versions can add something.
package wire

import (
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// ErrTruncated is returned for bytes that are not a complete encoding.
var ErrTruncated = errors.New("stored messages are truncated")

const nilPayload = math.MaxUint32 // the length that stands for a nil payload

// AppendMessages appends the encoding of messages.
func AppendMessages(b []byte, messages ...*message.Message) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(messages)))
	for _, msg := range messages {
		b = identity.AppendPrefixed(b, msg.UUID)

		if msg.Payload == nil {
			b = binary.BigEndian.AppendUint32(b, nilPayload)
		} else {
			b = identity.AppendPrefixed(b, msg.Payload)
		}

		b = binary.BigEndian.AppendUint32(b, uint32(len(msg.Metadata)))

		for _, key := range slices.Sorted(maps.Keys(msg.Metadata)) {
			b = identity.AppendPrefixed(b, key)
			b = identity.AppendPrefixed(b, msg.Metadata[key])
		}
	}

	return b
}

// DecodeMessages reverses AppendMessages. Without any bytes it returns no messages.
func DecodeMessages(b []byte) ([]*message.Message, error) {
	if len(b) == 0 {
		return nil, nil
	}

	d := decoder{rest: b}

	messages := d.messages()
	if d.failed {
		return nil, ErrTruncated
	}

	return messages, nil
}

func (d *decoder) messages() []*message.Message {
	var messages []*message.Message

	for n := d.number(); n > 0 && !d.failed; n-- {
		uuid := d.text()
		payload := d.payload()
		msg := message.NewMessage(uuid, payload)

		for entries := d.number(); entries > 0 && !d.failed; entries-- {
			key := d.text()
			msg.Metadata[key] = d.text()
		}

		messages = append(messages, msg)
	}

	return messages
}

// decoder reads an encoding. After the first failure it returns zero values.
type decoder struct {
	rest   []byte
	failed bool
}

func (d *decoder) take(n uint32) []byte {
	if uint64(n) > uint64(len(d.rest)) {
		d.rest = nil
		d.failed = true

		return nil
	}

	taken := d.rest[:n]
	d.rest = d.rest[n:]

	return taken
}

func (d *decoder) number() uint32 {
	if b := d.take(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}

	return 0
}

func (d *decoder) payload() message.Payload {
	if n := d.number(); n != nilPayload {
		return append(message.Payload{}, d.take(n)...)
	}

	return nil
}

func (d *decoder) text() string { return string(d.take(d.number())) }

// Size returns the bytes of a message's payload and metadata.
func Size(msg *message.Message) int {
	size := len(msg.Payload)
	for key, value := range msg.Metadata {
		size += len(key) + len(value)
	}

	return size
}
