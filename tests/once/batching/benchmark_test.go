package batching_test

import (
	"runtime"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func BenchmarkNewEvent(b *testing.B)  { benchmarkMiddleware(b, 1, watermill.NewUUID) }
func BenchmarkBatched(b *testing.B)   { benchmarkMiddleware(b, 256, watermill.NewUUID) }
func BenchmarkDuplicate(b *testing.B) { benchmarkMiddleware(b, 1, func() string { return "e1" }) }

// benchmarkMiddleware measures the inbox and the driver, with a handler that does nothing.
func benchmarkMiddleware(b *testing.B, batchSize int, nextID func() string) {
	b.Helper()

	for _, engine := range testdb.Included(b, testdb.All...) {
		b.Run(engine.Name, func(b *testing.B) {
			db := testdb.Open(b, engine)
			ib := db.New(b, inbox.WithBatching(batchSize), fixture.Consumer(billing))
			handler := ib.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, nil })

			db.SetMaxOpenConns(1)
			b.SetParallelism(max(1, 2*batchSize/runtime.GOMAXPROCS(0)))
			b.ReportAllocs()
			b.ResetTimer()
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					if _, err := handler(delivery(nextID())); err != nil {
						b.Error(err)
					}
				}
			})
		})
	}
}
