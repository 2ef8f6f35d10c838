package relay

import (
	"context"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// takeTurn waits until no other delivery in this process is publishing the event's outputs, and returns what is left of
// them. isFirst reports that left consists of the messages of d.Outputs, and not of the messages that an earlier
// delivery has left in memory. If the other delivery makes no progress, both publish.
func (r *Relay) takeTurn(ctx context.Context, d Delivery) (p *progress, left wire.Outputs, isFirst bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for {
		p = r.events[d.Event.Key]
		if p == nil || p.left.Stamp != d.Outputs.Stamp {
			break
		}

		p.readAnswer()

		// Retry may be calling the middleware again, and then the router never gets the earlier call's messages.
		if p.handover != nil && (p.handover.msg == d.Message || p.handover.withError) {
			p.endHandover()
		}

		if p.turn == nil && p.handover == nil {
			break
		}

		patience := r.DB.Timing.Publish - time.Since(p.calledAt)
		if patience <= 0 || !r.awaitOtherDelivery(ctx, p, patience) {
			p = nil

			break
		}
	}

	switch {
	case p == nil || p.left.Stamp != d.Outputs.Stamp:
		p = newProgress(d.Outputs)
		isFirst = true
	case isAhead(d.Outputs, p.left): // another process has published more than this process knows
		known := p.left

		p = newProgress(d.Outputs)
		isFirst = true
		p.dropPublished(known)
	// The database may have a failed call of the router that this process does not know.
	case p.left.Routed == nil && len(p.left.Returned) > 0:
		p.left.Routed = d.Outputs.Routed
	}

	p.event = d.Event
	p.shard = d.shard
	p.turn = make(chan struct{})
	p.withheld = false
	p.leased = d.Leased && !identity.IsRequest(d.Message.Metadata)
	p.noteCall(r.DB.Timing.Send)
	p.turnAt = p.calledAt
	p.isResending = d.isResend()
	r.remember(p)

	return p, p.left, isFirst
}

// awaitOtherDelivery releases r.mu until the delivery that has the turn or the handover has ended, or patience has
// passed. It returns false if ctx has ended.
func (r *Relay) awaitOtherDelivery(ctx context.Context, p *progress, patience time.Duration) bool {
	var acked, nacked, ended <-chan struct{}

	turn := p.turn
	if h := p.handover; turn == nil {
		acked = h.msg.Acked()
		nacked = h.msg.Nacked()
		ended = h.ended
	}

	r.mu.Unlock()
	defer r.mu.Lock()

	select {
	case <-turn:
	case <-acked:
	case <-nacked:
	case <-ended:
	case <-time.After(patience):
	case <-ctx.Done():
		return false
	}

	return true
}

func (r *Relay) endTurn(p *progress) {
	r.update(p, func() {
		close(p.turn)
		p.turn = nil
	})
}

// isAhead reports whether saved outputs show progress that the known outputs lack. Returned messages that are no longer
// saved may have become a publication, which leaves the size unchanged.
func isAhead(saved, known wire.Outputs) bool {
	return countCalls(saved) < countCalls(known) || len(saved.Returned) < len(known.Returned)
}

// countCalls counts the calls of publishers that outputs need.
func countCalls(o wire.Outputs) int { return len(o.Kept) + min(len(o.Returned), 1) }

// dropPublished removes the calls of publishers that are missing from known, which is what this process had left to
// publish. These calls have succeeded. A call stays if known has any of its UUIDs: returned messages may have become a
// publication, and a middleware may have added or removed messages before that.
func (p *progress) dropPublished(known wire.Outputs) {
	isOut := func(messages []*message.Message) bool {
		return !shareUUID(messages, known.Returned) &&
			!slices.ContainsFunc(known.Kept, func(k wire.Publication) bool { return shareUUID(messages, k.Messages) })
	}

	if len(p.left.Returned) > 0 && isOut(p.left.Returned) {
		p.dropReturned()
	}

	kept := slices.DeleteFunc(slices.Clone(p.left.Kept), func(k wire.Publication) bool { return isOut(k.Messages) })
	if len(kept) < len(p.left.Kept) {
		p.left.Kept = kept
		p.changes++
	}
}

func shareUUID(a, b []*message.Message) bool {
	uuids := message.Messages(b).IDs()

	return slices.ContainsFunc(a, func(msg *message.Message) bool { return slices.Contains(uuids, msg.UUID) })
}
