package relay

import (
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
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

func TestSmallFailedOutputsCountWithTheirContexts(t *testing.T) {
	t.Parallel()

	r := Relay{events: make(map[identity.Key]*progress)}

	for i := range 2000 {
		key := identity.Key{byte(i), byte(i >> 8)}
		r.events[key] = &progress{left: wire.Outputs{Kept: publications(nil)}, largest: 200, lastError: "refused"}
	}

	if len(r.findSurplus()) == 0 {
		t.Error("all 2,000 events stay in memory")
	}
}
