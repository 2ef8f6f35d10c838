package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// maxFetch limits the messages that are fetched in one transaction.
const maxFetch = 512

// fetchAll leases due messages whenever there are free slots, until the subscription ends or the shard is replaced.
func (s *subscription) fetchAll(b *backlog) {
	var (
		pause  = store.RetryPause
		cursor = cursor{poll: s.host.DB.Timing.Poll}
	)

	for {
		select {
		case <-s.life.receiving.Done():
			return
		case <-b.wake:
		}

		// From now on, new messages go through the table, until no older ones are due there.
		b.behind.Store(true)

		for b.behind.Load() && !s.life.isEnding() {
			var (
				slots      int
				deliveries []*delivery
			)

			err := hold(s.life.receiving, s.life.messages, b.shard, nil, func(ctx context.Context, _ *store.DB) (err error) {
				if slots = s.takeSlots(s.fetchLimit()); slots == 0 {
					return nil
				}

				deliveries, err = s.fetch(ctx, b, &cursor, slots)

				return err
			})

			if isolated := s.dispatchFetched(b, deliveries); isolated {
				cursor.rewind() // returned messages are before its position
			}

			if s.life.isEnding() || b.shard.IsRetired() {
				return
			}

			if err != nil {
				s.host.Logger.Error("Inbox could not lease stored messages and will retry; check the database", err, s.fields())
				store.Sleep(s.life.receiving, pause)
				pause = min(2*pause, maxNackPause)

				continue
			}

			if slots == 0 {
				break // freeing a slot wakes it up again, and so does the watch
			}

			pause = store.RetryPause
		}
	}
}

// fetchLimit leaves slots for the other shards, because a fetch from a shard that has just gone down takes long to fail.
func (s *subscription) fetchLimit() int {
	if len(s.host.DB.KnownShards()) > 1 {
		return min(maxFetch, (s.settings.Concurrency+1)/2)
	}

	return maxFetch
}

// fetch leases up to n messages, for which slots are reserved, and returns the deliveries that need a handler.
func (s *subscription) fetch(ctx context.Context, b *backlog, cursor *cursor, n int) (deliveries []*delivery, err error) {
	from := cursor.next(time.Now())

	var (
		fetched queue.Fetched
		start   time.Time // before the leases began
	)

	err = b.shard.Write(ctx, func(tx *store.Tx) (err error) {
		start = time.Now()
		lease := s.newLease()
		lease.Outage = min(lease.Outage, b.shard.Outages.SinceOutage())
		fetched, err = queue.For(b.shard).Fetch(ctx, tx, s.queue, lease, from, n)

		return err
	})
	if err != nil {
		fetched.Messages = nil
	}

	slices.SortFunc(fetched.Messages, func(a, b queue.Leased) int { return cmp.Compare(a.Seq, b.Seq) })

	deliveries = make([]*delivery, 0, len(fetched.Messages))

	for _, l := range fetched.Messages {
		if d := s.admit(l, start); d != nil {
			deliveries = append(deliveries, d)
		}
	}

	s.slots.give(n - len(fetched.Messages))
	s.backlogs.wakeBehind(b)
	cursor.advance(from, fetched, n, time.Since(start), err, time.Now())

	if err != nil || len(fetched.Messages) == n {
		return deliveries, err
	}

	b.behind.Store(false)

	if from != (queue.Cursor{}) { // the cursor may have skipped some
		b.wakeIn(cursor.untilWider(time.Now()))
	}

	return deliveries, nil
}

// admit returns the delivery of a leased message. If the outcome is already known, it completes the message and returns nil.
func (s *subscription) admit(l queue.Leased, start time.Time) *delivery {
	stored, err := wire.DecodeStored(l.Data)

	if stored.Message == nil { // it cannot be read, or is no longer needed
		stored.Message = message.NewMessage("", nil)
	}

	d := s.newLeasedDelivery(l, stored, start)
	d.row.unreadable = err != nil
	processed := l.Processed && !l.Outputs // the process that handled it died before completing it
	suspect, exhausted := judgeAttempt(l, s.settings.MaxAttempts)
	refusal := pendingRefusal(stored.History)

	switch {
	case errors.Is(err, wire.ErrVersion): // a newer process has to handle it
		s.host.Logger.Error("Inbox skipped a stored message that needs a newer version; upgrade this process", err, s.fields().Add(watermill.LogFields{"key": l.Key.String()}))
		s.completeUnhandled(d, queue.Completion{Outcome: queue.Postponed, Delay: time.Minute}, err)
	case processed:
		s.completeUnhandled(d, queue.Completion{Outcome: queue.Done}, nil)
	case err != nil:
		s.completeUnhandled(d, queue.Completion{Outcome: queue.Dead}, fmt.Errorf("inbox: stored message %s: %w", l.Key, err))
	case refusal != nil:
		s.completeUnhandled(d, queue.Completion{Outcome: queue.Rejected}, refusal)
	case exhausted != nil:
		s.completeUnhandled(d, queue.Completion{Outcome: queue.Exhausted}, exhausted)
	case s.storeUnderRealID(d):
	default:
		d.row.suspect = suspect

		return d
	}

	return nil
}

// completeUnhandled completes a message that no handler gets.
func (s *subscription) completeUnhandled(d *delivery, end queue.Completion, err error) {
	d.cancel(errCompleted)
	s.complete(completion{Completion: end, delivery: d, stage: attempt.Processed, err: err}) // as if processed, so that no hook tells of a handler
}
