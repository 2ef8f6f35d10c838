package archive_test

import (
	"bytes"
	"runtime"
	"runtime/debug"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/archive"
)

// growth returns how much more memory there was on the heap at any time while something ran, garbage included.
func growth(t *testing.T, run func()) (most uint64) {
	t.Helper()

	defer debug.SetGCPercent(debug.SetGCPercent(100)) // the limits assume the default

	var before, now runtime.MemStats

	runtime.GC()
	runtime.ReadMemStats(&before)

	var (
		watcher sync.WaitGroup
		done    = make(chan struct{})
	)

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

	run()
	close(done)
	watcher.Wait()

	return most - min(most, before.HeapAlloc)
}

func requireGrowth(t *testing.T, what string, limit uint64, run func()) {
	t.Helper()

	grown := growth(t, run)
	t.Logf("%s: the heap grew by %d MB", what, grown>>20)

	if grown > limit {
		t.Errorf("%s: the heap grew by %d MB, want at most %d", what, grown>>20, limit>>20)
	}
}

func TestMemoryIsBounded(t *testing.T) { //nolint:paralleltest // others would be measured too
	open := func(t *testing.T) *archive.Archive {
		t.Helper()

		a, err := archive.Open(t.Context(), "file://"+t.TempDir(), archive.WithCompression(1))
		noError(t, err)
		t.Cleanup(func() { noError(t, a.Close()) })

		return a
	}

	count := func(t *testing.T, a *archive.Archive, q archive.Query) (n int) {
		t.Helper()

		for _, err := range a.Search(t.Context(), q) {
			noError(t, err)

			n++
		}

		return n
	}

	t.Run("for many rows", func(t *testing.T) { //nolint:paralleltest // as above
		const n = 50_000

		a := open(t)

		var key inbox.Key

		requireGrowth(t, "writing 50,000 rows", 20<<20, func() {
			for i := 0; i < n; i += 5000 {
				rows := many(5000, noon.Add(time.Duration(i)*100*time.Millisecond)) // 1.4 hours
				key = rows[0].Key
				noError(t, a.Write(t.Context(), rows))
			}
		})

		requireGrowth(t, "reading 50,000 rows", 24<<20, func() {
			if found := count(t, a, archive.Query{}); found != n {
				t.Errorf("%d rows, want %d", found, n)
			}
		})

		requireGrowth(t, "finding one row", 16<<20, func() {
			if found := count(t, a, archive.Query{Keys: []inbox.Key{key}}); found != 1 {
				t.Errorf("%d rows, want one", found)
			}
		})
	})

	t.Run("for large payloads", func(t *testing.T) { //nolint:paralleltest // as above
		const size = 8 << 20

		a := open(t)
		rows := []inbox.Entry{
			dead("billing", "orders", "bytes", noon, message.NewMessage("", noise(size))),
			dead("billing", "orders", "text", noon, message.NewMessage("", bytes.Repeat([]byte("a line of \"text\"\n"), size/17))),
		}

		requireGrowth(t, "writing two payloads of 8 MB", 12<<20, func() { noError(t, a.Write(t.Context(), rows)) })

		for i := range rows {
			rows[i].Message = nil
		}

		requireGrowth(t, "passing over them", 6<<20, func() {
			if found := count(t, a, archive.Query{Keys: []inbox.Key{{0xff}}}); found != 0 {
				t.Errorf("%d rows, want none", found)
			}
		})

		requireGrowth(t, "reading one of them", 12*size, func() {
			if found := count(t, a, archive.Query{ID: "bytes"}); found != 1 {
				t.Errorf("%d rows, want one", found)
			}
		})
	})
}
