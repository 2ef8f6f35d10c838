package nats

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
	"github.com/watermill-inbox/inbox/brokers/internal/preset"
	"github.com/watermill-inbox/inbox/brokers/internal/wait"
)

const (
	// maxCatchUp limits a catch-up however long AckWait is, because it stalls all keys.
	maxCatchUp = time.Minute
	// transitTime is how long a delivery may lag behind the server's report that counts it.
	transitTime = time.Second
	// The pause between two lookups of a catch-up doubles from minLookupPause to maxLookupPause.
	minLookupPause = 2 * time.Millisecond
	maxLookupPause = 250 * time.Millisecond
)

// catchUp keeps the order of ordering keys after a restart, a crash or a lost connection. The server sends new messages
// at once, but unacked messages only after their NakDelay or AckWait. For example, if a process crashes with the
// messages 5 and 6 unacked, the next process receives 7, and only later 5 and 6. A catch-up restores the order:
//
//  1. The first delivery on a new subscription or connection (a [link]) begins the catch-up, in trackDelivery.
//  2. consumer.enqueue withholds the arriving messages, here 7, 5 and 6.
//  3. runCatchUps, in its own goroutine, looks up the consumer until all of its unacked messages have arrived.
//  4. endCatchUp releases the withheld messages in the order of the stream: 5, 6, 7.
//
// A catch-up also ends at its time limit, and after a delivery to another member of the queue group: members share no
// order, and would wait for each other. The server numbers the deliveries to all members, so such a delivery shows as a
// gap in the numbers.
type catchUp struct {
	link         link
	stream, name string // these identify the server's consumer
	last         uint64 // the number (consumer sequence) of the link's latest delivery
	arriving     uint64 // the stream sequence of that delivery, until consumer.receive returns; otherwise 0

	began      time.Time // zero while no catch-up is running
	reported   uint64    // the consumer's count of deliveries at the first lookup of this catch-up
	awaitsLoss bool      // the next gap may be the messages that the previous connection lost
	withheld   []*prefetch.Entry
}

// link identifies a subscription on one connection. Within a link, no message is lost in transit.
type link struct {
	sub        *nats.Subscription
	reconnects uint64
}

func (u *catchUp) isRunning() bool { return !u.began.IsZero() }

// trackDelivery begins a catch-up, or ends it at a gap. It reports whether the message may overtake a message that went
// to another member or was lost. Call finishArrival once the message has been queued, withheld or dropped.
func (c *consumer) trackDelivery(msg *nats.Msg, meta *nats.MsgMetadata) (overtakes bool) {
	current := link{sub: msg.Sub, reconnects: c.conn.Stats().Reconnects}

	c.mu.Lock()
	defer c.mu.Unlock()

	began, gap := c.catchUp.noteDelivery(current, meta)
	overtakes = c.frontier.advance(msg.Sub, meta.Sequence.Stream, gap)

	switch {
	case began:
		wait.Signal(c.catchUpBegan)
	case gap && c.catchUp.isRunning():
		c.endCatchUp()

		return true
	}

	return overtakes
}

// noteDelivery begins a catch-up at the first delivery of a link. It reports whether that has happened, and whether the
// numbers of the deliveries have a gap that no lost connection explains.
func (u *catchUp) noteDelivery(current link, meta *nats.MsgMetadata) (began, gap bool) {
	skipped := meta.Sequence.Consumer > u.last+1

	began = u.link != current
	switch {
	case began:
		// After a reconnect, the client first passes on the unread messages of the previous connection. So if this
		// delivery follows without a gap, the gap of the messages that were lost in transit may still come.
		awaitsLoss := current.sub == u.link.sub && !skipped
		*u = catchUp{
			link:       current,
			stream:     meta.Stream,
			name:       meta.Consumer,
			began:      time.Now(),
			awaitsLoss: awaitsLoss,
			withheld:   u.withheld,
		}
	case skipped:
		gap = !u.awaitsLoss
		u.awaitsLoss = false
	}

	u.last = meta.Sequence.Consumer
	u.arriving = meta.Sequence.Stream

	return began, gap
}

// finishArrival lets countHeld count the message that trackDelivery has last seen.
func (c *consumer) finishArrival() {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.catchUp.arriving = 0
}

// runCatchUps completes each catch-up that trackDelivery begins, until ctx ends.
func (c *consumer) runCatchUps(ctx context.Context) {
	for {
		select {
		case <-c.catchUpBegan:
			c.awaitUnacked(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// awaitUnacked looks up the consumer until the running catch-up has ended.
func (c *consumer) awaitUnacked(ctx context.Context) {
	announced := false

	for pause := minLookupPause; ; pause = min(2*pause, maxLookupPause) {
		before, expired := c.expireCatchUp()
		if expired {
			preset.Notice(c.logger,
				"Unacked messages were not redelivered in time, so later messages go first", c.fields)
		}

		if !before.isRunning() {
			return
		}

		ended := c.tryEndCatchUp(ctx, before)
		if ended {
			return
		}

		if !announced && time.Since(before.began) > transitTime {
			announced = true

			preset.Notice(c.logger, "Waiting for the redelivery of unacked messages, to keep their keys' order",
				c.fields)
		}

		if !wait.Sleep(ctx, pause) {
			return
		}
	}
}

// expireCatchUp ends a catch-up that has reached its time limit, and returns the resulting state.
func (c *consumer) expireCatchUp() (state catchUp, expired bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	limit := min(c.ackWait+redeliveryTimeout, maxCatchUp)

	expired = c.catchUp.isRunning() && time.Since(c.catchUp.began) > limit
	if expired {
		c.endCatchUp()
	}

	return c.catchUp, expired
}

// tryEndCatchUp looks up the consumer. It ends the catch-up, and returns true, if nothing is left to wait for: all
// unacked messages have arrived, another member of the queue group has received a delivery, or the consumer is gone.
// before is the state of the catch-up before the lookup.
func (c *consumer) tryEndCatchUp(ctx context.Context, before catchUp) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	info, err := c.js.ConsumerInfo(before.stream, before.name, nats.Context(ctx))
	gone := errors.Is(err, nats.ErrConsumerNotFound) || errors.Is(err, nats.ErrStreamNotFound)
	unread, _, _ := before.link.sub.Pending()

	c.mu.Lock()
	defer c.mu.Unlock()

	u := &c.catchUp
	lookupFailed := err != nil && !gone

	if u.link != before.link || lookupFailed {
		return false
	}

	if !gone {
		if u.reported == 0 {
			u.reported = info.Delivered.Consumer
		}

		// The first lookup has counted deliveries that have still not arrived here, so another member has them. An
		// exclusive subscription (see term.go) has no other members.
		wentElsewhere := u.last < u.reported && unread == 0 && time.Since(before.began) > transitTime
		shared := !c.isExclusive() && wentElsewhere

		mustWait := !shared && c.countHeld(info.Delivered.Stream) < info.NumAckPending
		if mustWait {
			return false
		}
	}

	c.endCatchUp()

	return true
}

// countHeld returns the number of messages up to a stream sequence that were received, but not yet acked or nacked. It
// omits a message that is still being unmarshaled: that message is not among the withheld entries yet, so
// catchUp.release would not sort it. The caller holds c.mu.
func (c *consumer) countHeld(upTo uint64) (count int) {
	for sequence := range c.held {
		if sequence <= upTo && sequence != c.catchUp.arriving {
			count++
		}
	}

	return count
}

// endCatchUp moves the withheld entries to the backlog. The caller holds c.mu.
func (c *consumer) endCatchUp() {
	c.backlog = append(c.backlog, c.catchUp.release()...)

	wait.Signal(c.arrived)
}

// release ends the catch-up, and returns the withheld entries in the order of the stream.
func (u *catchUp) release() []*prefetch.Entry {
	entries := u.withheld
	slices.SortStableFunc(entries, func(a, b *prefetch.Entry) int { return cmp.Compare(a.ID(), b.ID()) })

	u.began = time.Time{}
	u.awaitsLoss = false
	u.withheld = nil

	return entries
}
