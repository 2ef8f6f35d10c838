package wire_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// FuzzDecodeStored shows the same for messages that are stored with their event.
func FuzzDecodeStored(f *testing.F) {
	ev := identity.Event{Consumer: "billing", Source: "orders", ID: "\x00", Type: "\xff", Time: time.Unix(1796817600, 1)}
	stored := wire.AppendStored(nil, wire.Stored{Event: ev, Topic: "orders", Message: message.NewMessage("uuid", []byte("payload"))})
	f.Add(stored)
	f.Add(stored[:len(stored)/2])
	f.Add([]byte{2})

	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := wire.DecodeStored(b)
		if err != nil {
			return
		}

		again, err := wire.DecodeStored(wire.AppendStored(nil, s))
		if err != nil || !again.Event.Time.Equal(s.Event.Time) || !again.Message.Equals(s.Message) {
			t.Fatalf("%v changed to %v: %v", s, again, err)
		}

		again.Event.Time = s.Event.Time
		if again.Event != s.Event || again.Topic != s.Topic {
			t.Errorf("%v changed to %v", s, again)
		}
	})
}
