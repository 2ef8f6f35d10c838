package windows_test

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// BenchmarkForgetWindow forgets all records beside a consumer that handles an event every 10 ms. It needs -benchtime 1x.
func BenchmarkForgetWindow(b *testing.B) {
	for _, engine := range []testdb.Engine{testdb.PGX, testdb.MySQL, testdb.SQLite} {
		for kind, newID := range map[string]func() string{"timed": watermill.NewULID, "untimed": watermill.NewUUID} {
			for _, records := range []int{100_000, 1_000_000} {
				b.Run(fmt.Sprintf("%s/%s/%d", engine.Name, kind, records), func(b *testing.B) { measure(b, engine, records, newID) })
			}
		}
	}
}

func measure(b *testing.B, engine testdb.Engine, records int, newID func() string) {
	b.Helper()

	s := newView(b, testdb.Open(b, engine))
	mark(b, s, records, func(int) string { return newID() })

	var (
		consumer sync.WaitGroup
		slowest  time.Duration
		failure  error
		heap     uint64
		batches  int
	)

	ctx, stop := context.WithCancel(b.Context())
	defer stop()

	consumer.Go(func() {
		for ; ctx.Err() == nil && failure == nil; time.Sleep(10 * time.Millisecond) {
			began := time.Now()
			failure = s.Handle(newID(), func(context.Context) error { return nil })
			slowest = max(slowest, time.Since(began))
		}
	})

	b.ResetTimer()

	result, err := s.Inbox.ForgetWindow(ctx, inbox.Window{Consumer: "view", All: true, Progress: func(inbox.Forgotten) {
		if batches++; batches%50 == 0 {
			var stats runtime.MemStats

			runtime.GC()
			runtime.ReadMemStats(&stats)
			heap = max(heap, stats.HeapAlloc)
		}
	}})

	b.StopTimer()
	stop()
	consumer.Wait()
	require.OK(b, err)
	require.OK(b, failure)
	require.Equal(b, "all records are forgotten", result.Events >= int64(records), true)

	b.ReportMetric(float64(records)/b.Elapsed().Seconds(), "records/s")
	b.ReportMetric(float64(heap)/1e6, "heap-MB")
	b.ReportMetric(float64(slowest.Milliseconds()), "slowest-event-ms")
}
