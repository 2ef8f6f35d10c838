package store

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestALongStatementIsInterruptedAfterItsGrace(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		start := time.Now()
		tx := &Tx{hasGrace: true}

		err := tx.withGrace(ctx, func(ctx context.Context) error {
			<-ctx.Done()

			return ctx.Err()
		})
		if !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != time.Second+lateness {
			t.Errorf("got %v after %s, want the deadline's error after %s", err, time.Since(start), time.Second+lateness)
		}
	})
}
