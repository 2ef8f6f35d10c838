package msgstate

import (
	"strconv"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
)

func withEntries(n int) *message.Message {
	msg := message.NewMessage("order", []byte("encoded"))
	for i := range n {
		msg.Metadata.Set(strconv.Itoa(i), "delivered")
	}

	return msg
}

func TestASnapshotUndoesTheChangesOfMiddlewares(t *testing.T) {
	t.Parallel()

	for _, n := range []int{0, usualMetadata, usualMetadata + 1} {
		msg, want := withEntries(n), withEntries(n)
		delivered := SnapshotOf(msg)

		msg.UUID, msg.Payload = "part", []byte("decoded")
		msg.Metadata.Set("0", "changed")
		msg.SetContext(t.Context())
		delivered.Restore(msg)

		if !msg.Equals(want) || msg.Context() != want.Context() {
			t.Errorf("with %d entries: got %+v, want %+v", n, msg, want)
		}
	}
}
