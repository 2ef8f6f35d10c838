package worker

import (
	"context"
	"errors"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/store"
)

// lifetime ends a subscription in three steps. Each is the end of a context.
type lifetime struct {
	receiving context.Context // ends first: messages are no longer received, fetched and dispatched
	messages  context.Context // parent of the contexts of stored messages, and of transactions that store or lease some
	working   context.Context // ends when nobody waits for handlers any more

	endReceiving, endMessages, endWorking context.CancelCauseFunc
}

// newLifetime returns one that begins to end with the context of Subscribe, or when the subscriber is closed.
func newLifetime(subscribing, open context.Context) (l lifetime) {
	values := context.WithoutCancel(subscribing)
	l.receiving, l.endReceiving = context.WithCancelCause(values)
	l.messages, l.endMessages = context.WithCancelCause(values)
	l.working, l.endWorking = context.WithCancelCause(values)

	for _, ctx := range []context.Context{subscribing, open} {
		stop := context.AfterFunc(ctx, func() { l.endReceiving(errClosed) })
		context.AfterFunc(l.receiving, func() { stop() }) // or each Subscribe would stay in memory until Close
	}

	return l
}

// windDown starts the timers that limit how long ending may take. done is called when everything has ended.
func (l *lifetime) windDown(d timing.Durations) (done func()) {
	timeout := time.AfterFunc(d.CloseTimeout, func() { l.endWorking(errClosed) })
	grace := time.AfterFunc(d.CloseGrace, func() { l.endMessages(errClosed) })

	return func() {
		l.endMessages(errClosed)
		l.endWorking(errClosed)
		grace.Stop()
		timeout.Stop()
	}
}

func (l *lifetime) isEnding() bool { return l.receiving.Err() != nil }

// hold does work that needs the database, which may take up to Timing.Statement. While the database is away it waits, until
// waiting ends. Work that runs at that time may finish, until working ends.
//
// work gets the shard of the keys. If resharding has separated the keys, the error is [store.ErrResharded].
func hold(waiting, working context.Context, db *store.DB, keys []store.ShardKey, work func(ctx context.Context, shard *store.DB) error) error {
	outages := db.Outages.For(nil)
	if len(keys) > 0 {
		outages = db.Outages.For(keys[0])
	}

	for {
		err := outages.Hold(waiting, func() error {
			ctx, cancel := context.WithTimeout(working, db.Timing.Statement)
			defer cancel()

			shard, err := db.ShardOf(ctx, keys...)
			if err != nil {
				return err
			}

			return work(ctx, shard)
		})
		if len(keys) != 1 || !errors.Is(err, store.ErrResharded) {
			return err
		}
	}
}
