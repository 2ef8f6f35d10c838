package batching_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Watermill's router would not log an error that matches context.Canceled.
func TestAnInterruptedQueryInABatch(t *testing.T) {
	t.Parallel()

	for name, interrupt := range map[string]func(ctx context.Context, query func(context.Context) error) error{
		"a timeout": func(ctx context.Context, query func(context.Context) error) error {
			return testdb.UntilInterrupted(func() error {
				ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
				defer cancel()

				return query(ctx)
			})
		},
		"a timeout in a retry loop": func(ctx context.Context, query func(context.Context) error) error {
			const maxTries = 100 // on a busy machine, a timeout can come before its query

			for range maxTries {
				ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
				err := query(ctx)
				cancel()

				if errors.Is(err, context.Canceled) {
					return err
				}
			}

			return errors.New("the loop has not ended")
		},
		"a tolerated cancellation": func(ctx context.Context, query func(context.Context) error) error {
			_ = testdb.UntilInterrupted(func() error {
				ctx, cancel := context.WithCancel(ctx)
				defer time.AfterFunc(50*time.Millisecond, cancel).Stop()

				return query(ctx)
			})

			return nil
		},
	} {
		testdb.ForEach(t, testdb.All, name+" fails only its own event, with an error that is logged", func(t *testing.T, db *testdb.DB) {
			s := newStation(t, db)
			s.then = only("e2", func(_ int, msg *message.Message) ([]*message.Message, error) {
				return nil, interrupt(msg.Context(), func(ctx context.Context) error {
					return s.ib.DB().QueryRowContext(ctx, db.SlowQuery()).Scan(new(string))
				})
			})

			results := s.together(t, message.NewMessage("e1", nil), message.NewMessage("e2", nil), message.NewMessage("e3", nil))
			require.OK(t, errors.Join(results[0].err, results[2].err))
			require.ErrorNames(t, results[1].err, "interrupted by its context")
			require.Equal(t, "the error is a cancellation", errors.Is(results[1].err, context.Canceled), false)
			db.RequireOnce(t, "e1", "e3")
		})
	}
}
