package nats

import (
	"errors"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
)

// There are two kinds of Watermill's consumers that a preset cannot read beside their present subscriber: a pull
// consumer, and a push consumer without a deliver group. If Subscribe failed for them, a rolling deployment would
// stall, or lose the position when the old version stops. So the preset waits for its turn, and follows the consumer's
// position meanwhile:
//
//  1. subscribe calls awaitTurn, which sets consumer.awaitsTurn instead of subscribing.
//  2. The watcher passes each new report to keepWaiting, which calls subscribe again.
//  3. Once a push consumer has no subscriber, takeTurn gives it to one of the waiting instances. A pull consumer is
//     instead replaced by a successor (see successor.go).

// pullPatience is how long a preset waits for a pull consumer whose messages nobody handles. The server normally
// deletes such a consumer after 5 s.
const pullPatience = 15 * time.Second

// awaitTurn marks the subscription as waiting if the preset cannot share the consumer, or takes the turn if the
// consumer has become vacant.
//
// handled is false if the caller should subscribe as usual, which it does to a push consumer in these cases:
//
//   - The consumer has a deliver group, or no other instance wants it.
//   - The preset is exclusive (see term.go), so contend does the waiting.
//   - The consumer is vacant, but takeTurn may not move it.
func (c *consumer) awaitTurn(info *nats.ConsumerInfo) (handled bool, err error) {
	waited := c.awaitsTurn
	c.awaitsTurn = false

	if isPush(info) {
		// Other instances may want the consumer too if this instance has waited for it, if it has a subscriber, or if a
		// preset has created or moved it. createSuccessor and takeTurn both end the subject with successorSuffix.
		contested := waited || info.PushBound || strings.HasSuffix(info.Config.DeliverSubject, successorSuffix)

		needsTurn := info.Config.DeliverGroup == "" && !c.isExclusive() && contested
		if !needsTurn {
			return false, nil
		}
	}

	if err := c.accept(info); err != nil {
		return true, err
	}

	isVacant := isPush(info) && !info.PushBound
	if isVacant {
		err := c.takeTurn(info)

		switch {
		case err == nil:
			return true, nil
		case errors.Is(err, errUpdateRefused): // the consumer cannot be moved, so subscribe to its present subject
			return false, nil
		case errors.Is(err, errContested): // another instance was faster, so wait below
		default:
			c.awaitsTurn = true

			return true, err
		}
	}

	c.awaitsTurn = true

	if !waited {
		preset.Notice(c.logger,
			"The consumer has no deliver group, so this instance stands by while others run",
			c.fields)
	}

	return true, nil
}

// takeTurn moves the consumer to a new deliver subject, which the server allows to only one of the waiting instances.
// On a common subject, each instance would receive every message.
func (c *consumer) takeTurn(info *nats.ConsumerInfo) error {
	if !c.hasGeneratedSubject(info) {
		return errUpdateRefused
	}

	own := holder{subject: c.conn.NewInbox() + successorSuffix}

	err := c.occupy(info, own, noQueueGroup, func(msg *nats.Msg, _ uint64) { c.receive(msg) })
	if err == nil {
		c.accepted.Config.DeliverSubject = c.sub.Subject
	}

	return err
}

// keepWaiting takes the next report of the consumer that the preset waits for, and calls awaitTurn again through
// resubscribe. If a pull consumer has messages but makes no progress for pullPatience, keepWaiting creates its
// successor instead. If the pull consumer's subscriber was only slow, that costs duplicates.
func (w *watcher) keepWaiting(stream *nats.StreamInfo, info *nats.ConsumerInfo) error {
	if isPush(info) {
		return w.resubscribe(info)
	}

	before := w.accepted
	idle := info.NumPending == 0 && info.NumAckPending == 0
	progressed := info.Delivered.Consumer != before.Delivered.Consumer || info.NumAckPending != before.NumAckPending

	if idle || progressed {
		w.takeover.activeAt = time.Now()
	}

	if time.Since(w.takeover.activeAt) < pullPatience {
		return w.resubscribe(info)
	}

	preset.Notice(w.logger,
		"Nobody handles the messages of Watermill's consumer, so this instance takes over",
		w.fields)

	err := w.completeTakeover(stream, ackFloorOf(info))
	if err == nil {
		w.audit = w.newAudit()
	}

	return err
}
