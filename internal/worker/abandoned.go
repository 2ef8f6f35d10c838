package worker

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// A fetch passes leased messages, and an expired lease is due behind the messages that were stored while it ran. So the
// whole queue would overtake the message of a crashed process, or of a fetch whose commit got no answer. A serial
// subscription therefore begins with awaitInherited, and each fetch first moves such abandoned messages to the front.

// toFront is the duration of a renewal that puts a lease before all due messages. The fetch that takes it over still
// counts a crash.
const toFront = -365 * 24 * time.Hour

func (s *subscription) keepsStoredOrder() bool {
	return s.turnstile != nil && !s.settings.StoreOnFailure
}

// awaitInherited waits until each lease that exists now has been completed, has been renewed or locked, or has expired, and returns
// the expired leases. It ignores later leases, so instances never wait for each other for longer than a lease.
func (s *subscription) awaitInherited(shard *store.DB) (expired []store.Token) {
	inherited, now, err := s.readLeases(shard, 0)

	for err == nil && slices.ContainsFunc(inherited, func(h queue.LeaseRow) bool { return h.Ends > now }) {
		timing.Sleep(s.life.receiving, s.host.DB.Timing.Poll/4)

		// Starting at the earliest end skips the backlog, which is due before that.
		earliest := slices.MinFunc(inherited, func(a, b queue.LeaseRow) int { return cmp.Compare(a.Ends, b.Ends) }).Ends

		var leases []queue.LeaseRow

		leases, now, err = s.readLeases(shard, earliest)
		inherited = slices.DeleteFunc(inherited, func(h queue.LeaseRow) bool { return !slices.Contains(leases, h) })
	}

	if err != nil {
		if !s.life.isEnding() {
			advice.LeaseFailed.Log(s.host.Logger, err, s.fields())
		}

		return nil
	}

	for _, h := range inherited {
		expired = append(expired, h.Token)
	}

	return expired
}

func (s *subscription) readLeases(shard *store.DB, from store.Time) (leases []queue.LeaseRow, now store.Time, err error) {
	err = onShard(s.life.receiving, s.life.receiving, shard, nil, func(ctx context.Context, _ *store.DB) error {
		return shard.Write(ctx, func(tx *store.Tx) (err error) {
			if now, err = shard.Upkeep.Clock(ctx, tx); err == nil {
				leases, err = queue.For(shard).Leases(ctx, tx, s.queue, from)
			}

			return err
		})
	})

	return leases, now, err
}

// fetchAbandonedFirst is the queue's Fetch. Its own leases count as abandoned until the caller knows that tx has been
// committed.
func (s *subscription) fetchAbandonedFirst(
	ctx context.Context, tx *store.Tx, b *backlog, lease queue.Lease, from queue.Cursor, n int,
) (queue.Fetched, error) {
	if len(b.abandoned) > 0 {
		from = queue.Cursor{}

		if _, err := queue.For(b.shard).Renew(ctx, tx, b.abandoned, toFront); err != nil {
			return queue.Fetched{}, err
		}
	}

	fetched, err := queue.For(b.shard).Fetch(ctx, tx, s.queue, lease, from, n)

	if s.keepsStoredOrder() {
		for _, l := range fetched.Messages {
			b.abandoned = append(b.abandoned, l.Token)
		}
	}

	return fetched, err
}
