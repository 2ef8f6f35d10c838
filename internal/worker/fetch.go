package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/wire"
)

// maxFetch limits the messages that are fetched in one transaction.
const maxFetch = 512

// backlog is what a subscription knows about the messages in the table.
type backlog struct {
	behind atomic.Bool   // some may be due
	wake   chan struct{} // has a token when they are to be fetched

	mu      sync.Mutex // guards the timer
	timer   *time.Timer
	wakesAt time.Time // zero: the timer is not running
}

// wakeUp makes the subscription look for due messages.
func (b *backlog) wakeUp() {
	select {
	case b.wake <- struct{}{}:
	default: // it is already going to
	}
}

// wakeIn is wakeUp after a pause. Only the earliest one counts: the watch finds what becomes due later.
func (b *backlog) wakeIn(pause time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()

	at := time.Now().Add(pause)
	if !b.wakesAt.IsZero() && b.wakesAt.Before(at) {
		return
	}

	if b.timer != nil {
		b.timer.Stop()
	}

	b.wakesAt = at
	b.timer = time.AfterFunc(pause, func() {
		b.mu.Lock()
		b.wakesAt = time.Time{}
		b.mu.Unlock()

		b.wakeUp()
	})
}

func (b *backlog) stopTimer() {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.timer != nil {
		b.timer.Stop()
	}
}

// fetchAll leases due messages whenever there are free slots, until the subscription ends.
func (s *subscription) fetchAll() {
	var (
		pause  = store.RetryPause
		cursor cursor
	)

	for {
		select {
		case <-s.life.receiving.Done():
			return
		case <-s.backlog.wake:
		}

		// From now on, new messages go through the table, until no older ones are due there.
		s.backlog.behind.Store(true)

		for s.backlog.behind.Load() && !s.life.isEnding() {
			var (
				slots      int
				deliveries []*Delivery
			)

			err := s.hold(s.life.receiving, s.life.messages, func(ctx context.Context) (err error) {
				if slots = s.takeSlots(maxFetch); slots == 0 {
					return nil
				}

				deliveries, err = s.fetch(ctx, &cursor, slots)

				return err
			})

			if isolated := s.dispatchFetched(deliveries); isolated {
				cursor.rewind() // returned messages are before its position
			}

			if s.life.isEnding() {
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

// fetch leases up to n messages, for which slots are reserved, and returns the deliveries that need a handler.
func (s *subscription) fetch(ctx context.Context, cursor *cursor, n int) (deliveries []*Delivery, err error) {
	from := cursor.next(time.Now())

	var (
		fetched store.Fetched
		start   time.Time // before the leases began
	)

	err = s.host.DB.Write(ctx, func(tx *store.Tx) (err error) {
		start = time.Now()
		fetched, err = s.host.DB.Queue.Fetch(ctx, tx, s.queue, s.newLease(), from, n)

		return err
	})
	if err != nil {
		fetched.Messages = nil
	}

	slices.SortFunc(fetched.Messages, func(a, b store.Leased) int { return cmp.Compare(a.Seq, b.Seq) })

	deliveries = make([]*Delivery, 0, len(fetched.Messages))

	for _, l := range fetched.Messages {
		if d := s.admit(l, start); d != nil {
			deliveries = append(deliveries, d)
		}
	}

	s.slots.give(n - len(fetched.Messages)) // without a wake-up
	cursor.advance(from, fetched, n, time.Since(start), err, time.Now())

	if err != nil || len(fetched.Messages) == n {
		return deliveries, err
	}

	s.backlog.behind.Store(false)

	if from != (store.Cursor{}) { // the cursor may have skipped some
		s.backlog.wakeIn(cursor.untilWider(time.Now()))
	}

	return deliveries, nil
}

// admit returns the delivery of a leased message. If the outcome is already known, it completes the message and returns nil.
func (s *subscription) admit(l store.Leased, start time.Time) *Delivery {
	stored, err := wire.DecodeStored(l.Data)

	msg := stored.Message
	if msg == nil { // it cannot be read, or is no longer needed
		msg = message.NewMessage("", nil)
	}

	d := s.newLeasedDelivery(l, stored.Event, msg, start)
	d.lease.content, d.lease.unreadable = stored, err != nil
	processed := l.Processed && !l.Outputs // the process that handled it died before completing it
	suspect, exhausted := judgeAttempt(l, s.settings.MaxAttempts)
	refusal := pendingRefusal(stored.History)

	switch {
	case errors.Is(err, wire.ErrVersion): // a newer process has to handle it
		s.host.Logger.Error("Inbox leaves a stored message to processes with a newer version; upgrade this process", err, s.fields().Add(watermill.LogFields{"key": l.Key.String()}))
		s.completeUnhandled(d, store.Completion{Outcome: store.Postponed, Delay: time.Minute}, err)
	case processed:
		s.completeUnhandled(d, store.Completion{Outcome: store.Done}, nil)
	case err != nil:
		s.completeUnhandled(d, store.Completion{Outcome: store.Dead}, fmt.Errorf("inbox: stored message %s: %w", l.Key, err))
	case refusal != nil:
		s.completeUnhandled(d, store.Completion{Outcome: store.Rejected}, refusal)
	case exhausted != nil:
		s.completeUnhandled(d, store.Completion{Outcome: store.Exhausted}, exhausted)
	case s.storeUnderRealID(d):
	default:
		d.lease.suspect = suspect

		return d
	}

	return nil
}

// completeUnhandled completes a message that no handler gets.
func (s *subscription) completeUnhandled(d *Delivery, end store.Completion, err error) {
	d.cancel(errCompleted)
	s.complete(completion{Completion: end, delivery: d, stage: processed, err: err}) // as if processed, so that no hook tells of a handler
}
