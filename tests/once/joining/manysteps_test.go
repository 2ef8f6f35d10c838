package joining_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// newsletter has a handler that calls Once for each recipient, and a wire that counts what the inbox reads.
type newsletter struct {
	*fixture.Service

	line *wire.Wire
}

func newNewsletter(t testing.TB, db *testdb.DB) newsletter {
	t.Helper()

	pool, line := db.ThroughWire(t)

	return newsletter{fixture.New(t, pool, fixture.Consumer("mailer")), line}
}

// send handles a new event, and returns how many bytes the server has sent meanwhile.
func (n newsletter) send(t testing.TB, recipients int) int64 {
	t.Helper()

	before := n.line.Received.Load()

	require.OK(t, n.Handle(watermill.NewULID(), func(ctx context.Context) error {
		for _, name := range running.Numbered("mail to %d@example.com", recipients) {
			if _, err := inbox.Once(ctx, name, func(context.Context) ([]byte, error) { return []byte(watermill.NewULID()), nil }); err != nil {
				return err
			}
		}

		return nil
	}))

	return n.line.Received.Load() - before
}

// Report: chrono_forge PR 6.
func TestALoopOfOnceCalls(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Servers, "reads as much for each step", func(t *testing.T, db *testdb.DB) {
		n := newNewsletter(t, db)
		n.send(t, 1) // connects and prepares

		if few, many := n.send(t, 25), n.send(t, 100); many > 5*few {
			t.Errorf("25 steps have read %d bytes, but 100 steps %d", few, many)
		}
	})

	testdb.ForEach(t, testdb.Servers, "gives a retry the result of each exact name, even an empty result", func(t *testing.T, db *testdb.DB) {
		s, errLater := fixture.New(t, db, fixture.Consumer("mailer")), errors.New("a later failure")
		results, calls := map[string]string{"mail": "1", "Mail": "2", "maíl": "3", "mail ": "4", "m%": ""}, 0

		for range 2 {
			require.ErrorIs(t, s.Handle("e1", func(ctx context.Context) error {
				for name, want := range results {
					got, err := inbox.Once(ctx, name, func(context.Context) ([]byte, error) {
						calls++

						return []byte(want), nil
					})
					require.OK(t, err)
					require.Equal(t, "the result of "+name, string(got), want)
				}

				return errLater
			}), errLater)
		}

		require.Equal(t, "calls", calls, len(results))
	})
}

// BenchmarkOnceLoop shows whether the time and the reads of a step depend on the number of its event's steps.
func BenchmarkOnceLoop(b *testing.B) {
	for _, engine := range testdb.Included(b, testdb.Servers...) {
		for _, steps := range []int{500, 2000} {
			b.Run(fmt.Sprintf("%s/%d", engine.Name, steps), func(b *testing.B) {
				n, read := newNewsletter(b, testdb.Open(b, engine)), int64(0)

				for b.Loop() {
					read += n.send(b, steps)
				}

				b.ReportMetric(float64(read)/float64(b.N*steps), "read-B/step")
				b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N*steps), "µs/step")
			})
		}
	}
}
