package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/advice"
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

		// New messages now go through the table, so that they do not overtake older messages that are due.
		b.behind.Store(true)

		for b.behind.Load() && !s.life.isEnding() {
			var (
				slots      int
				deliveries []*delivery
			)

			leaseDue := func(ctx context.Context, _ *store.DB) (err error) {
				slots = s.takeSlots(s.fetchLimit())
				if slots == 0 {
					return nil
				}

				deliveries, err = s.fetch(ctx, b, &cursor, slots)

				return err
			}
			err := onShard(s.life.receiving, s.life.messages, b.shard, nil, leaseDue)

			isolated := s.dispatchFetched(b, deliveries)
			if isolated {
				cursor.rewind() // isolate has returned messages to the queue, where they lie before the cursor
			}

			if s.life.isEnding() || b.shard.IsRetired() {
				return
			}

			if err != nil {
				advice.LeaseFailed.Log(s.host.Logger, err, s.fields())
				store.Sleep(s.life.receiving, pause)
				pause = min(2*pause, maxNackPause)

				continue
			}

			if slots == 0 {
				break // a freed slot or the next poll wakes this loop again
			}

			pause = store.RetryPause
		}
	}
}

// fetchLimit returns how many slots one fetch may reserve. With several shards it leaves slots for the other shards,
// because a fetch from a shard that has just gone down keeps its slots for a long time before it fails.
func (s *subscription) fetchLimit() int {
	if len(s.host.DB.KnownShards()) > 1 {
		return min(maxFetch, (s.settings.Concurrency+1)/2)
	}

	return maxFetch
}

// fetch leases up to n messages, for which slots are reserved, and returns the deliveries that need a handler.
func (s *subscription) fetch(
	ctx context.Context, b *backlog, cursor *cursor, n int,
) (deliveries []*delivery, err error) {
	from := cursor.next(time.Now())

	var (
		fetched queue.Fetched
		start   time.Time // a time no later than the start of the leases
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

	fromBeginning := from == queue.Cursor{}
	if !fromBeginning { // the cursor may have skipped due messages
		b.wakeIn(cursor.untilWider(time.Now()))
	}

	return deliveries, nil
}

// admit returns the delivery of a leased message. If the outcome is already known, it completes the message and returns
// nil.
func (s *subscription) admit(l queue.Leased, start time.Time) *delivery {
	stored, err := wire.DecodeStored(l.Data)

	if stored.Message == nil { // it cannot be read, or is no longer needed
		stored.Message = message.NewMessage("", nil)
	}

	d := s.newLeasedDelivery(l, stored, start)
	d.row.unreadable = err != nil
	nothingLeft := l.Processed && !l.Outputs // the process that handled the event died before it completed the message
	suspect, exhausted := judgeAttempt(l, s.settings.MaxAttempts)
	refusal := pendingRefusal(stored.History)

	switch {
	case errors.Is(err, wire.ErrVersion): // a newer process has to handle it
		advice.NewerMessage.Log(s.host.Logger, err, s.fields().Add(watermill.LogFields{"key": l.Key.String()}))
		s.completeUnhandled(d, queue.Completion{Outcome: queue.Postponed, Delay: time.Minute}, err)
	case nothingLeft:
		s.completeUnhandled(d, queue.Completion{Outcome: queue.Done}, nil)
	case err != nil:
		s.completeUnhandled(d, queue.Completion{Outcome: queue.Dead},
			fmt.Errorf("inbox: stored message %s: %w", l.Key, err))
	case refusal != nil:
		s.completeUnhandled(d, queue.Completion{Outcome: queue.Rejected}, refusal)
	case exhausted != nil:
		s.completeUnhandled(d, queue.Completion{Outcome: queue.Exhausted}, exhausted)
	default:
		replaced := s.storeUnderRealID(d)
		if replaced {
			return nil
		}

		d.row.suspect = suspect

		return d
	}

	return nil
}

// completeUnhandled completes a message that no handler gets.
func (s *subscription) completeUnhandled(d *delivery, end queue.Completion, err error) {
	d.cancel(errCompleted)

	// The stage Processed does not mean here that the event is processed. No handler has run, and this stage keeps
	// complete and followUp from calling the hooks Processed and Failed.
	s.complete(completion{Completion: end, delivery: d, stage: attempt.Processed, err: err})
}

// backlog is what a subscription knows about the messages in the table of one shard.
type backlog struct {
	shard  *store.DB
	behind atomic.Bool   // the table may have due messages
	wake   chan struct{} // signals fetchAll to fetch

	mu      sync.Mutex // guards the timer
	timer   *time.Timer
	wakesAt time.Time // zero: the timer is not running
}

// wakeUp makes the subscription look for due messages.
func (b *backlog) wakeUp() {
	select {
	case b.wake <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// wakeIn calls wakeUp after a pause. Only the earliest wake-up is kept: polling finds the messages that become due
// later.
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

// backlogs has a backlog for each shard. Each has a goroutine that fetches, so a shard that is down holds up no other
// shard.
type backlogs struct {
	mu       sync.Mutex
	list     []*backlog // copied on write, so callers of all can read it without the lock
	fetching sync.WaitGroup
}

func (bs *backlogs) all() []*backlog {
	bs.mu.Lock()
	defer bs.mu.Unlock()

	return bs.list
}

// backlogOf returns the backlog of a shard, and starts fetching from a shard that is new.
func (s *subscription) backlogOf(shard *store.DB) *backlog {
	bs := &s.backlogs

	bs.mu.Lock()
	defer bs.mu.Unlock()

	if i := slices.IndexFunc(bs.list, func(b *backlog) bool { return b.shard == shard }); i >= 0 {
		return bs.list[i]
	}

	b := &backlog{shard: shard, wake: make(chan struct{}, 1)}
	b.behind.Store(true)
	b.wakeUp()

	bs.list = append(slices.Clip(bs.list), b)

	if !s.life.isEnding() {
		bs.fetching.Go(func() { s.fetchAll(b) })
	}

	return b
}

// wakeAll makes the subscription look for due messages on all shards.
func (bs *backlogs) wakeAll() {
	for _, b := range bs.all() {
		b.wakeUp()
	}
}

// wakeBehind wakes the backlogs that may have due messages, apart from except, which may be nil. The backlogs compete
// for slots, so their order is random.
func (bs *backlogs) wakeBehind(except *backlog) {
	list := bs.all()
	offset := rand.IntN(1 << 20)

	for i := range list {
		if b := list[(offset+i)%len(list)]; b != except && b.behind.Load() {
			b.wakeUp()
		}
	}
}

// awaitFetches waits for the fetching goroutines. The subscription must already be ending.
func (bs *backlogs) awaitFetches() {
	// all takes the lock, and so waits for a call of backlogOf that has not seen the ending and may start a goroutine.
	bs.all()
	bs.fetching.Wait()
}

func (bs *backlogs) stopTimers() {
	for _, b := range bs.all() {
		b.stopTimer()
	}
}

// A message's due time is the start of its transaction, but the message is visible only after the commit. So a fetch
// starts a little before the last position. Going back by soonCommit covers most transactions, and going back by
// lateCommit covers nearly all.
const (
	lateCommit = time.Second
	soonCommit = 100 * time.Millisecond
)

// cursor decides where a fetch of due messages starts.
//
// PostgreSQL keeps the index entries of leased and completed messages until they are vacuumed, which has to wait for
// all transactions that might still see them. A fetch from the beginning of a queue reads them all. So most fetches
// start where the last one ended, and miss messages that became due before that position. These are found by two kinds
// of rarer fetches:
//
//   - One fetch per soonCommit starts further back. It finds messages that became due in a transaction slower than
//     soonCommit.
//   - One fetch per poll interval starts at the beginning. It finds messages that were returned, that another process
//     was about to lease, or that became due in a transaction slower than lateCommit. If this fetch is slow, the next
//     such fetch waits for restAfterFetch times its duration, up to longestRest.
type cursor struct {
	poll            time.Duration
	near, back      queue.Cursor // the starting points that allow for soonCommit and for lateCommit
	backAt, wholeAt time.Time    // when the next fetch from back, and from the beginning, is due
	widerAt         time.Time    // when to start further back than the last time
}

const (
	restAfterFetch = 20
	longestRest    = 30 * time.Second
)

// next returns where to start now.
func (c *cursor) next(now time.Time) queue.Cursor {
	switch {
	case !now.Before(c.wholeAt):
		return queue.Cursor{}
	case !now.Before(c.backAt):
		return c.back
	default:
		return c.near
	}
}

// rewind makes the next fetch start at the beginning.
func (c *cursor) rewind() { *c = cursor{poll: c.poll} }

// untilWider returns the time until a fetch will start further back than the last fetch did.
func (c *cursor) untilWider(now time.Time) time.Duration { return max(0, c.widerAt.Sub(now)) }

// advance records a fetch of up to limit messages that has just ended. If it has failed, the positions stay the same.
func (c *cursor) advance(from queue.Cursor, f queue.Fetched, limit int, took time.Duration, err error, now time.Time) {
	whole := from == queue.Cursor{}
	back := whole || from == c.back

	if err == nil && f.Now != 0 { // Now is 0 if the engine needs no cursors
		c.near = nextStart(f, limit, soonCommit)

		if back {
			c.back = nextStart(f, limit, lateCommit)
		}
	}

	if whole {
		c.wholeAt = now.Add(max(c.poll, min(restAfterFetch*took, longestRest)))
	}

	if back {
		c.backAt = now.Add(soonCommit)
		c.widerAt = c.wholeAt
	} else {
		c.widerAt = c.backAt
	}
}

// nextStart returns where the next fetch can start, without missing messages of transactions that take less than late.
func nextStart(f queue.Fetched, limit int, late time.Duration) queue.Cursor {
	safe := queue.Cursor{Due: f.Now - store.Time(late.Microseconds())}
	if len(f.Messages) < limit || f.Last.Due >= safe.Due {
		return safe
	}

	return f.Last
}
