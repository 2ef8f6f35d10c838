package wire_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
)

// FuzzDecodeMessages shows that whatever is in the table, reading it back is an error or messages, never a panic.
func FuzzDecodeMessages(f *testing.F) {
	msg := message.NewMessage("uuid", []byte("payload"))
	msg.Metadata.Set("k\x00", "\xff")
	f.Add(wire.AppendMessages(nil, msg, message.NewMessage("", nil), message.NewMessage("", []byte{})))
	f.Add([]byte{0xff, 0xff, 0xff, 0xff})

	f.Fuzz(func(t *testing.T, b []byte) {
		messages, err := wire.DecodeMessages(b)
		if err != nil {
			return
		}

		again, err := wire.DecodeMessages(wire.AppendMessages(nil, messages...))
		if err != nil || len(again) != len(messages) {
			t.Fatalf("decoded to %d messages, and after encoding to %d: %v", len(messages), len(again), err)
		}

		for i := range messages {
			if !messages[i].Equals(again[i]) || (messages[i].Payload == nil) != (again[i].Payload == nil) {
				t.Errorf("message %d changed from %v to %v", i, messages[i], again[i])
			}
		}
	})
}

// A handler may return the tombstone of a record in Kafka.
func TestAPayloadThatIsNilStaysNil(t *testing.T) {
	t.Parallel()

	for _, payload := range []message.Payload{nil, {}, {0}} {
		messages, err := wire.DecodeMessages(wire.AppendMessages(nil, message.NewMessage("uuid", payload)))
		if err != nil || (messages[0].Payload == nil) != (payload == nil) {
			t.Errorf("%#v becomes %#v: %v", payload, messages[0].Payload, err)
		}
	}
}
