package operator

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// Backlog returns the number of unfinished messages of each consumer, without dead letters, and within the limits of a [Report].
func (o *Operator) Backlog(ctx context.Context) (map[string]int64, error) {
	counted, err := store.Gather(ctx, o.db, func(tx *store.Tx) ([]ConsumerStats, error) {
		return o.Stats(ctx, tx, maxCounted, maxCountedOfQueue)
	})

	backlog := make(map[string]int64)
	for _, c := range counted {
		backlog[c.Consumer] += c.Received + c.Leased + c.Waiting
	}

	return backlog, err
}
