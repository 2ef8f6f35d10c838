package worker

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/heartbeat"
)

func TestNoteUnstorableBacksOffForEachEvent(t *testing.T) {
	t.Parallel()

	s := &subscription{settings: Settings{InitialBackoff: time.Second, MaxBackoff: time.Hour}, receiver: receiver{routed: context.Background()}}
	s.host.Activity = new(heartbeat.Tracker)
	s.host.Identify = func(msg *message.Message, _ string) (identity.Event, error) { return identity.Event{ID: msg.UUID}, nil }

	for _, want := range []time.Duration{nackPause, 2 * nackPause, 4 * nackPause} {
		if got := s.noteUnstorable(message.NewMessage("e0", nil), errors.New("refused by a trigger")); got != want {
			t.Errorf("got a pause of %s after a database's error, want %s", got, want)
		}
	}

	for _, id := range []string{"e1", "e2"} {
		for _, seconds := range []time.Duration{1, 2, 4, 8, 16, 30, 30} {
			msg, most := message.NewMessage(id, []byte("too long")), seconds*time.Second
			if got := s.noteUnstorable(msg, sizeLimit{bytes: 1}.check(msg)); got < most/2 || got > most {
				t.Errorf("%s: got a pause of %s, want %s less jitter", id, got, most)
			}
		}
	}
}

// A message that is too large comes back until an operator acts, and each copy would need its memory again.
func TestNoteUnstorableDoesNotCopyThePayload(t *testing.T) {
	t.Parallel()

	var identified *message.Message

	s := &subscription{settings: Settings{InitialBackoff: time.Second, MaxBackoff: time.Hour}, receiver: receiver{routed: context.Background()}}
	s.host.Activity = new(heartbeat.Tracker)
	s.host.Identify = func(msg *message.Message, _ string) (identity.Event, error) {
		identified = msg

		return identity.Event{ID: msg.UUID}, nil
	}

	arrived := message.NewMessage("e1", []byte("too long"))
	arrived.SetContext(t.Context())
	s.noteUnstorable(arrived, sizeLimit{bytes: 1}.check(arrived))

	if &identified.Payload[0] != &arrived.Payload[0] {
		t.Error("the payload was copied")
	}

	if arrived.Context() != t.Context() {
		t.Error("the context of the broker's message was replaced")
	}
}
