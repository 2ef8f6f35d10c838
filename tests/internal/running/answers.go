package running

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// AwaitAnswer waits for the ack or nack of a message.
func AwaitAnswer(t testing.TB, msg *message.Message) (acked bool) {
	t.Helper()

	select {
	case <-msg.Acked():
		return true
	case <-msg.Nacked():
		return false
	case <-time.After(require.Patience):
		t.Fatalf("waited %s for an ack or nack of message %q", require.Patience, msg.UUID)
		panic("unreachable")
	}
}

// IsAnswered reports whether a message has been acked or nacked.
func IsAnswered(msg *message.Message) bool {
	select {
	case <-msg.Acked():
		return true
	case <-msg.Nacked():
		return true
	default:
		return false
	}
}
