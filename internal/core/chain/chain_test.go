package chain

import (
	"context"
	"testing"
)

// database/sql and the drivers call Done a few times for each statement of a handler.
func BenchmarkObserverDone(b *testing.B) {
	var ctx context.Context = &observer{Context: b.Context()}

	for b.Loop() {
		ctx.Done()
	}
}
