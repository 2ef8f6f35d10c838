package main

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"golang.org/x/sync/errgroup"
)

const (
	consumer = "billing"
	topic    = "orders"

	inboxConcurrency = 1000 // of stored messages
	prefillFlight    = 256
)

// payload is the payload of every stored event: 256 bytes of plain characters.
var payload = strings.Repeat("x", 256)

func newIDs(n int) []string {
	ids := make([]string, n)

	for i := range ids {
		ids[i] = watermill.NewUUID()
	}

	return ids
}

// each returns a run that calls do for new events, with this many calls at a time, for this long.
func each(flight int, duration time.Duration, do func(ctx context.Context, id string) error) func(context.Context, *meter) error {
	return func(ctx context.Context, m *meter) error {
		if err := m.start(ctx); err != nil {
			return err
		}

		var (
			done atomic.Int64
			end  = time.Now().Add(duration)
		)

		group, groupCtx := errgroup.WithContext(ctx)
		for range flight {
			group.Go(func() error {
				for time.Now().Before(end) && groupCtx.Err() == nil {
					if err := do(context.WithoutCancel(ctx), watermill.NewUUID()); err != nil {
						return err
					}

					done.Add(1)
				}

				return groupCtx.Err()
			})
		}

		if err := group.Wait(); err != nil {
			return err
		}

		return m.stop(ctx, done.Load())
	}
}
