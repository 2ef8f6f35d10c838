package relay

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

// A blocked pass reads on, slowly, because later rows may have other destinations. With a large backlog, that takes
// minutes. So the pass tries its blocking events again at intervals, and ends if one of them goes out. It has skipped
// the events behind that event, so only a new pass from the oldest row keeps their order.

// maxBlockers bounds the calls of one retry, if many events fail with errors of their own.
const maxBlockers = 10

// recovery has the first events that block a pass.
type recovery struct {
	// isOff is set after a pass that has ended early. Otherwise a topic that keeps failing and recovering, as under a
	// rate limit, would keep every pass from the later rows.
	isOff bool

	blockers  []blocker
	retryAt   time.Time
	recovered bool
}

type blocker struct {
	shard  *store.DB
	row    store.Waiting
	blocks int // the count of the pass's blocks after this event
}

// noteIfBlocking is called after the attempt at each row.
func (p *pass) noteIfBlocking(shard *store.DB, row store.Waiting) {
	r := &p.recovery
	if r.isOff || len(r.blockers) == maxBlockers {
		return
	}

	before := 0
	if len(r.blockers) > 0 {
		before = r.blockers[len(r.blockers)-1].blocks
	}

	if after := p.blocks.count(); after > before {
		r.blockers = append(r.blockers, blocker{shard: shard, row: row, blocks: after})
		r.retryAt = time.Now().Add(p.DB.Timing.Resend / passesPerDelay)
	}
}

// hasRecovered tries the blocking events again if that is due, and reports whether the pass must end.
func (p *pass) hasRecovered(ctx context.Context) (bool, error) {
	r := &p.recovery
	began := time.Now()

	if r.recovered || began.Before(r.retryAt) {
		return r.recovered, nil
	}

	retry := *p
	retry.blocks = make(blocks)

	for _, b := range r.blockers {
		if retry.isBeingPublished(b.row.Key) { // its result is unknown, and later events must not overtake it
			break
		}

		if err := retry.resend(ctx, b.shard, b.row); err != nil {
			return false, err
		}

		r.recovered = retry.blocks.count() < b.blocks
		if r.recovered {
			break
		}
	}

	// A publisher that waits for its timeout gets at most half of the pass's time.
	r.retryAt = time.Now().Add(max(p.DB.Timing.Resend/passesPerDelay, time.Since(began)))

	return r.recovered, nil
}
