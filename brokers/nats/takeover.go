package nats

import (
	"time"

	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// A takeover keeps a service's position while the service switches from Watermill's subscriber to the preset. Both use
// the same consumer during such a deployment. But Watermill's subscriber deletes the consumer that it has created when
// it stops, and the position is lost with the consumer. So the preset takes these steps:
//
//  1. It finds that the consumer may still be deleted (considerTakeover).
//  2. It notes the position on the server in a [bookmark] (beginTakeover), and looks the consumer up more often.
//  3. After the deletion, it creates a new consumer, the successor, at the last position that it has seen
//     (successor.go).
//  4. It subscribes to the successor, retires the bookmark, and ends the takeover (trackTakeover).
//
// An instance that starts between the deletion and step 3 finds the bookmark, and waits for the successor instead of
// creating a consumer at the stream's oldest message.
//
// If Watermill's subscriber is killed, the deletion never comes. That matters only on an interest stream, which drops
// the messages that no consumer needs. There, the bookmark holds the messages, so the takeover stops after a period
// (stopHolding).
//
// For step 1, the server says only that the consumer has a subscriber, which may also be another preset. So an instance
// that has found no need for a takeover answers requests on a presence subject (ruleOutTakeover), and a starting
// instance asks there (isUsedByPreset).

const (
	// takeoverInterval is how often a subscription looks up a consumer of Watermill during the first takeoverPeriod,
	// and for as long as its bookmark holds messages. The successor repeats the messages that other instances have
	// acked since the last lookup.
	takeoverInterval = 200 * time.Millisecond
	takeoverPeriod   = 10 * time.Minute
	// holdPeriod limits a takeover on an interest stream, and the life of its abandoned bookmark. The takeover needs a
	// limit because Watermill's subscriber never deletes its consumer if it is killed.
	holdPeriod = time.Hour
	// farewellPeriod is how long an instance keeps an interest stream's bookmark although Watermill's subscriber has
	// gone. That subscriber may be about to delete its consumer, and the stream would then drop the unhandled messages.
	farewellPeriod = time.Minute

	// presenceSuffix follows the deliver subject in the subject on which instances confirm that there is no takeover.
	presenceSuffix = ".no-takeover"
)

// takeover is the state of a subscription whose consumer Watermill's subscriber may delete.
type takeover struct {
	former   *nats.ConsumerInfo // the consumer that is being taken over
	began    time.Time
	period   time.Duration // the time after which the takeover ends on an interest stream
	activeAt time.Time     // when a pull consumer last made progress or had no messages

	mark     *nats.ConsumerInfo   // the bookmark; nil if there is none
	markedAt time.Time            // when this instance last wrote the bookmark
	failedAt time.Time            // when creating the bookmark last failed; zero after a success
	holding  *nats.Subscription   // the subscription to the bookmark of an interest stream
	unacked  map[uint64]*nats.Msg // the messages from holding, by stream sequence
}

// trackTakeover begins, continues or ends a takeover, as a report of the preset's consumer requires. It is called each
// time that a preset subscribes, and by the watcher after each lookup during a takeover.
func (c *consumer) trackTakeover(info *nats.ConsumerInfo) {
	ruledOut := c.presence.IsValid() && c.presence.Subject == info.Config.DeliverSubject+presenceSuffix
	if ruledOut { // ruleOutTakeover has already decided on this consumer
		return
	}

	t := c.takeover

	switch {
	case t == nil:
		c.leaveTakeover() // ends the presence subscription of an earlier deliver subject, if any
		c.considerTakeover(info)
	case t.isReplacedBy(info):
		c.retireBookmark(t.mark)
		c.leaveTakeover()
		c.considerTakeover(info)
	case !t.failedAt.IsZero() && time.Since(t.failedAt) > denialPause:
		c.retryBookmark(info)
	case !t.holdsMessages(): // the bookmark needs no care, and the takeover has no time limit
	case time.Since(t.began) < t.period:
		c.continueHolding(info)
	default:
		c.stopHolding(info)
	}
}

// isReplacedBy reports whether info describes a replacement of the consumer that is being taken over. A replacement has
// another creation time. isSameConsumer ignores a small difference between the times, but if the deliver subject has
// changed too, any difference counts.
//
// A new deliver subject alone is no replacement: Watermill's subscriber unsubscribes before it deletes the consumer,
// and an instance may move the consumer to another subject in between.
func (t *takeover) isReplacedBy(info *nats.ConsumerInfo) bool {
	moved := t.former.Config.DeliverSubject != info.Config.DeliverSubject

	return !isSameConsumer(t.former, info) || (moved && !t.former.Created.Equal(info.Created))
}

// considerTakeover begins a takeover if the consumer may still be deleted.
func (c *consumer) considerTakeover(info *nats.ConsumerInfo) {
	switch {
	case !isPush(info): // a preset cannot read a pull consumer, so it always needs a successor
		c.beginTakeover(info, holdPeriod)
	case !c.mayBeFromWatermill(info): // there is nothing to take over
	case info.PushBound && !c.isUsedByPreset(info.Config.DeliverSubject): // Watermill's subscriber may be running
		c.beginTakeover(info, holdPeriod)
	default:
		c.inheritConsumer(info)
	}
}

// mayBeFromWatermill reports whether Watermill's subscriber may have created a push consumer. Such a consumer does not
// have the preset's name, and the NATS client has chosen its deliver subject.
func (c *consumer) mayBeFromWatermill(info *nats.ConsumerInfo) bool {
	return info.Name != c.consumerName(c.topic) && clientInbox.MatchString(info.Config.DeliverSubject)
}

// inheritConsumer handles a consumer that Watermill's subscriber seems to have left without deleting it. Such a
// consumer needs no takeover, unless an earlier takeover has left a bookmark that holds messages. Without acks, that
// bookmark would fill the stream, so a short takeover acks its messages.
func (c *consumer) inheritConsumer(info *nats.ConsumerInfo) {
	leftover, _ := c.lookUpOptional(info.Stream, c.bookmarkName(c.topic))
	if !isHoldingBookmark(leftover) {
		c.ruleOutTakeover(info, leftover)

		return
	}

	c.beginTakeover(info, farewellPeriod)
	c.expireBookmark(c.takeover.mark, shortLifetime)
}

func (c *consumer) beginTakeover(former *nats.ConsumerInfo, period time.Duration) {
	now := time.Now()
	c.takeover = &takeover{
		former:   former,
		began:    now,
		period:   period,
		activeAt: now,
		unacked:  make(map[uint64]*nats.Msg),
	}

	if err := c.createBookmark(c.takeover, ackFloorOf(former)); err != nil {
		c.takeover.failedAt = time.Now()
		bridge.LogError(c.logger, "nats-bookmark-failed", withRefusal(c.conn, err), c.fields)
	}
}

// retryBookmark creates the bookmark that the server has refused so far, at the consumer's current position.
func (c *consumer) retryBookmark(info *nats.ConsumerInfo) {
	t := c.takeover

	if err := c.createBookmark(t, ackFloorOf(info), nats.MaxWait(denialPatience)); err != nil {
		t.failedAt = time.Now()

		return
	}

	t.failedAt = time.Time{}
	preset.Notice(c.logger, "The bookmark is now in place", c.fields)
}

// continueHolding lets an interest stream remove the messages that the service has handled, and refreshes the bookmark.
func (c *consumer) continueHolding(info *nats.ConsumerInfo) {
	c.takeover.release(ackFloorOf(info))

	if time.Since(c.takeover.markedAt) > shortLifetime/2 { // the bookmark may have expired during an outage
		c.updateBookmark()
	}
}

// stopHolding ends a takeover on an interest stream whose period is over, although the consumer still exists.
func (c *consumer) stopHolding(info *nats.ConsumerInfo) {
	c.expireBookmark(c.takeover.mark, releasedLifetime)
	c.leaveTakeover()

	switch {
	case !isPush(info): // a pull consumer still needs a successor
		c.beginTakeover(info, holdPeriod)
	case c.mayBeFromWatermill(info): // assume that Watermill's subscriber was killed
		leftover, _ := c.lookUpOptional(info.Stream, c.bookmarkName(c.topic))
		c.ruleOutTakeover(info, leftover)
	}
}

// leaveTakeover forgets the takeover, and stops answering isUsedByPreset. Either subscription may be nil, for which
// Unsubscribe only returns an error.
func (c *consumer) leaveTakeover() {
	if c.takeover != nil {
		_ = c.takeover.holding.Unsubscribe()
	}

	_ = c.presence.Unsubscribe()
	c.takeover = nil
}

// ruleOutTakeover records that the consumer needs no takeover, by answering the starting instances that ask in
// isUsedByPreset. It also lets a leftover bookmark expire. leftover may be nil.
func (c *consumer) ruleOutTakeover(info, leftover *nats.ConsumerInfo) {
	c.presence, _ = c.conn.Subscribe(info.Config.DeliverSubject+presenceSuffix, func(msg *nats.Msg) {
		_ = msg.Respond([]byte(presenceSuffix))
	})
	c.expireBookmark(leftover, shortLifetime)
}

// isUsedByPreset reports whether a running instance confirms that it uses the consumer without a takeover. The server
// does not say who subscribes to a consumer.
func (c *consumer) isUsedByPreset(subject string) bool {
	reply, err := c.conn.Request(subject+presenceSuffix, nil, time.Second)

	return err == nil && string(reply.Data) == presenceSuffix
}
