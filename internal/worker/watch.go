package worker

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// pollInterval is how often a process looks for messages that it was not told about: stored by a process that died or has
// no time for them, requeued by another process, or due again after a pause.
const pollInterval = time.Second

// watch looks for consumers that are paused, and for due messages of all subscriptions that have nothing to do. One look for all
// of them costs the database the same whether there are one or a hundred. While a look is slow, it rests like the fetches, see
// cursor.
func (w *Workers) watch(ctx context.Context) {
	for ctx.Err() == nil {
		took := w.look(ctx, w.wakeBusy())

		// Random, so that processes do not work in step.
		store.Sleep(ctx, max(pollInterval/2+rand.N(pollInterval/2), min(restAfterFetch*took, longestRest)))
	}
}

// wakeBusy wakes subscriptions that know of due messages, and returns the queues of the others.
func (w *Workers) wakeBusy() (idle []identity.Key) {
	w.mu.Lock()
	defer w.mu.Unlock()

	for s := range w.subscriptions {
		if s.backlog.behind.Load() {
			s.backlog.wakeUp()
		} else {
			idle = append(idle, s.queue)
		}
	}

	return idle
}

// look asks the database which consumers are paused and which of the idle queues have due messages, and tells the
// subscriptions. It returns how long the database took.
func (w *Workers) look(ctx context.Context, idle []identity.Key) (took time.Duration) {
	var (
		due    store.Keys
		paused []string
	)

	err := w.host.DB.Outages.Hold(ctx, func() (err error) {
		ctx, cancel := context.WithTimeout(ctx, statementTimeout)
		defer cancel()

		start := time.Now()
		err = w.host.DB.Read(ctx, func(tx *store.Tx) (err error) {
			paused, err = w.host.DB.Operator.Paused(ctx, tx)
			if err == nil && len(idle) > 0 {
				due, err = w.host.DB.Queue.Due(ctx, tx, idle)
			}

			return err
		})
		took = time.Since(start)

		return err
	})
	if err != nil {
		if ctx.Err() == nil {
			w.host.Logger.Error("Inbox could not poll for due messages and will retry; check the database", err, nil)
		}

		return took
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	for s := range w.subscriptions {
		s.slots.setPaused(slices.Contains(paused, s.consumer))

		if due[s.queue] {
			s.backlog.wakeUp()
		}
	}

	return took
}
