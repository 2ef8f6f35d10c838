package relay

import (
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/wire"
)

func TestAHealthyDeliveryDoesNotWaitForATrim(t *testing.T) {
	t.Parallel()

	var r Relay

	r.trimming.Lock()
	defer r.trimming.Unlock()

	returned := make(chan struct{})

	go func() {
		defer close(returned)

		r.limitMemory(&progress{left: wire.Outputs{Returned: publications(nil)[0].Messages}, largest: trimEvery})
	}()

	select {
	case <-returned:
	case <-time.After(time.Minute):
		t.Error("the delivery waits")
	}
}
