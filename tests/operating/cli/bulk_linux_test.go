package cli_test

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// BenchmarkABulkCommand shows whether a command's time is linear, and how its memory grows. Use -benchtime 1x.
func BenchmarkABulkCommand(b *testing.B) {
	for _, command := range []string{"requeue", "discard"} {
		for _, letters := range []int{25_000, 100_000, 400_000} {
			b.Run(fmt.Sprint(command, " ", letters), func(b *testing.B) {
				var peakKB int64

				for b.Loop() {
					b.StopTimer()

					c := withLetters(b, letters).command(command, "--all", "--yes")
					c.Env = append(c.Env, "GOGC=100") // Go's default, which the Makefile raises

					b.StartTimer()
					require.OK(b, c.Run())

					peakKB = c.ProcessState.SysUsage().(*syscall.Rusage).Maxrss
				}

				b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N*letters), "µs/letter")
				b.ReportMetric(float64(peakKB)/1000, "peak-MB")
			})
		}
	}
}

// withLetters returns a station on PostgreSQL whose dead letters are copies of a real dead letter.
func withLetters(b *testing.B, letters int) *station {
	b.Helper()

	s := newStation(b, testdb.Open(b, testdb.PGX))
	s.bury(b, "e0")

	ledger, payloads := s.Table("inbox"), s.Table("inbox_payloads")
	s.Exec(b, `INSERT INTO `+ledger+` (key, received_at, consumer, source, event_id, event_type)
		SELECT md5(i::text)::uuid, now() - i * interval '1 ms', 'billing', 'orders', 'e' || i, '' FROM generate_series(2, $1::int) AS i`, letters)
	s.Exec(b, `INSERT INTO `+payloads+` (key, queue, attempts, dead_at, last_error, message)
		SELECT md5(i::text)::uuid, queue, 1, now() - i * interval '1 ms', last_error, message FROM `+payloads+`, generate_series(2, $1::int) AS i`, letters)
	s.Exec(b, `ANALYZE `+ledger+`, `+payloads)

	return s
}
