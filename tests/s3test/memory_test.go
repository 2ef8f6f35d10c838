//go:build linux

package s3test

import (
	"runtime"
	"sync"
	"testing"
	"time"
)

// The rest of an object waits in the database, not in memory, while a part is on its way.
func TestMemoryOfAnUploadIsBounded(t *testing.T) { //nolint:paralleltest // others would be measured too
	b, rows := newBucket(t), letters(15, 8<<20) // 120 MB in the archive, of one payload in memory

	var (
		before, now runtime.MemStats
		most        uint64
		watcher     sync.WaitGroup
		done        = make(chan struct{})
	)

	runtime.GC()
	runtime.ReadMemStats(&before)
	watcher.Go(func() {
		ticker := time.NewTicker(5 * time.Millisecond)
		defer ticker.Stop()

		for {
			select {
			case <-done:
				return
			case <-ticker.C:
				runtime.ReadMemStats(&now)
				most = max(most, now.HeapAlloc)
			}
		}
	})

	err := b.Write(t.Context(), rows)
	close(done)
	watcher.Wait()
	noError(t, err)

	grown := (most - min(most, before.HeapAlloc)) >> 20
	t.Logf("the heap grew by %d MB", grown)

	if grown > 110 {
		t.Errorf("the heap grew by %d MB for 120 MB", grown)
	}
}
