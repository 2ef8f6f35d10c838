package nats

import (
	"context"
	"time"

	"github.com/nats-io/nats.go"
)

const (
	// shareInterval is how often a subscription without an ordering key checks whether other members lack messages.
	shareInterval = 250 * time.Millisecond
	// sampleSize is the number of deliveries from which a subscription estimates its share of the queue group.
	sampleSize = 16
	// shareTolerance is the factor by which a subscription's part of the unacked messages may exceed that share.
	shareTolerance = 1.3
)

// sample counts this member's deliveries. The server numbers the deliveries to all members, and picks a member at random for
// each, so the gaps in the numbers tell how many members there are.
type sample struct {
	previous uint64 // the number of the last delivery before the sample
	last     uint64
	received uint64
}

func (s *sample) add(number uint64) {
	if s.last == 0 || number <= s.last { // the first delivery of this consumer
		*s = sample{previous: number - 1}
	}

	s.last = number
	s.received++
}

// take returns this member's share of the deliveries, and begins the next sample. It returns false if there were too few.
func (s *sample) take() (share float64, ok bool) {
	total := s.last - s.previous
	if total < sampleSize {
		return 0, false
	}

	share = float64(s.received) / float64(total)
	s.previous, s.received = s.last, 0

	return share, true
}

// shareBacklog lets members that join later work on the backlog, until ctx ends. The server sends up to MaxAckPending
// messages to the first member, and tells it nothing about other members.
func (c *consumer) shareBacklog(ctx context.Context) {
	for {
		select {
		case <-time.After(shareInterval):
		case <-ctx.Done():
			return
		}

		surplus := c.countSurplus(ctx)

		c.mu.Lock()
		rest := c.cutBacklog(surplus)
		c.mu.Unlock()

		for _, entry := range rest {
			entry.Return()
		}
	}
}

// countSurplus returns how many messages of the backlog the server should deliver anew: all if this member has more than its
// share, and a few if only their redelivery can show the share.
func (c *consumer) countSurplus(ctx context.Context) int {
	c.mu.Lock()
	backlog, held, info := len(c.backlog), len(c.held), c.shareable
	share, known := c.sample.take()
	c.mu.Unlock()

	switch {
	case info == nil || backlog <= max(c.settings.Prefetch, sampleSize) || !c.conn.IsConnected():
		return 0
	case !known:
		return sampleSize
	case share*shareTolerance >= 1:
		return 0
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	// While the stream has undelivered messages, each ack brings the other members new work.
	info, err := c.js.ConsumerInfo(info.Stream, info.Name, nats.Context(ctx))
	if err != nil || info.NumPending > 0 || float64(held) <= share*shareTolerance*float64(info.NumAckPending) {
		return 0
	}

	return backlog
}

// canShare reports whether the consumer may have other members, and a further delivery costs a message no attempt and no delay.
func (c *consumer) canShare(config nats.ConsumerConfig) bool {
	return config.DeliverGroup != "" && config.MaxDeliver <= 0 && len(config.BackOff) == 0 && c.config.NakDelay == nil
}
