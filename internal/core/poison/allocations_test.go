package poison

import (
	"strconv"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
)

func TestFailuresOnlyAllocatesOnlyTheDelivery(t *testing.T) { //nolint:paralleltest // counts allocations
	msg := message.NewMessage("order", []byte("encoded"))
	for i := range 16 {
		msg.Metadata.Set(strconv.Itoa(i), "value")
	}

	f := &filter{handler: func(*message.Message) ([]*message.Message, error) { return nil, nil }}

	allocations := testing.AllocsPerRun(100, func() {
		msg.SetContext(t.Context())
		_, _ = f.handle(msg)
	})
	if allocations != 1 {
		t.Errorf("%v allocations, want 1", allocations)
	}
}
