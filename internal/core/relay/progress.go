package relay

import (
	"context"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// progress is what this process knows about the outputs of one commit.
type progress struct {
	event  store.Event
	shard  *store.DB // nil: the event's shard key decides
	leased bool      // the subscriber deletes the row once nothing is left

	left      wire.Outputs // the messages that must stay saved; they are replaced, but never changed
	lastError string

	turn     chan struct{} // closed when the delivery that is publishing has finished; nil if none is
	handover *handover     // nil unless the router has the returned messages
	withheld bool          // the last delivery was acked, but the router had not taken its returned messages

	changes, saved int // the database lacks a change if these differ
	usedAt         time.Time
}

// errNotReturned is all that the inbox knows about a router's publisher that is not its own.
const errNotReturned = "the router has not published the messages that the handler returned; see the router's log, and deliver the event again"

func newProgress(outputs wire.Outputs) *progress {
	outputs.Returned = withoutCancel(publish.Copy(outputs.Returned))

	return &progress{left: outputs}
}

// takeTurn waits until no other delivery in this process is publishing the event's outputs, and returns what is left of them. isFirst
// reports that left consists of the messages of d.Outputs. If the other delivery takes too long, both publish.
func (r *Relay) takeTurn(ctx context.Context, d Delivery) (p *progress, left wire.Outputs, isFirst bool) {
	var patience <-chan time.Time

	r.mu.Lock()
	defer r.mu.Unlock()

	for p = r.events[d.Event.Key]; p != nil && p.left.Stamp == d.Outputs.Stamp; p = r.events[d.Event.Key] {
		if p.readAnswer(); p.handover != nil && p.handover.msg == d.Message { // Retry calls the middleware again
			p.handover = nil
		}

		if p.turn == nil && p.handover == nil {
			break
		}

		if patience == nil {
			patience = time.After(r.DB.Timing.Publish - time.Since(p.usedAt))
		}

		if !r.await(ctx, p, patience) {
			p = nil

			break
		}
	}

	switch {
	case p == nil || p.left.Stamp != d.Outputs.Stamp:
		p, isFirst = newProgress(d.Outputs), true
	case isAhead(d.Outputs, p.left): // another process has published more than this process knows
		known := p.left

		p, isFirst = newProgress(d.Outputs), true
		p.dropPublished(known)
	}

	p.event, p.shard, p.turn, p.withheld = d.Event, d.shard, make(chan struct{}), false
	p.leased = d.Leased && !identity.IsRequest(d.Message.Metadata)
	r.remember(p)

	return p, p.left, isFirst
}

// await releases r.mu until the delivery that has the turn or the handover has ended. It returns false if it has given up.
func (r *Relay) await(ctx context.Context, p *progress, patience <-chan time.Time) bool {
	var acked, nacked, reported <-chan struct{}

	turn := p.turn
	if h := p.handover; turn == nil {
		acked, nacked, reported = h.msg.Acked(), h.msg.Nacked(), h.reported
	}

	r.mu.Unlock()
	defer r.mu.Lock()

	select {
	case <-turn:
	case <-acked:
	case <-nacked:
	case <-reported:
	case <-patience:
		return false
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

// update changes a progress, which may have been forgotten meanwhile.
func (r *Relay) update(p *progress, change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if change(); r.events[p.event.Key] == nil || r.events[p.event.Key] == p {
		r.remember(p)
	}
}

// remember keeps a progress, and has it saved. The caller holds r.mu.
func (r *Relay) remember(p *progress) {
	if r.events == nil {
		r.events = make(map[identity.Key]*progress)
	}

	r.events[p.event.Key], p.usedAt = p, time.Now()

	if !r.scheduled {
		r.scheduled = true
		time.AfterFunc(r.DB.Timing.Forget, r.saveAndRepeat)
	}
}

// noteKept records the result of publishing the messages of inbox.Publisher.
func (p *progress) noteKept(left []wire.Publication, err error, isRouted bool) {
	if len(left) != len(p.left.Kept) {
		p.changes++

		if p.lastError = ""; p.left.ReturnedFailed && len(p.left.Returned) > 0 {
			p.lastError = errNotReturned
		}
	}

	if p.left.Kept = left; err != nil {
		p.noteFailure(identity.LastError(err), isRouted)
	}
}

// noteFailure records that a delivery has not published everything. isRouted means that a router was to publish its returned messages.
func (p *progress) noteFailure(text string, isRouted bool) {
	if text != p.lastError {
		p.changes++
	}

	p.lastError, p.left.ReturnedFailed = text, p.left.ReturnedFailed || isRouted
}

// noteResult records what the router's publisher has reported. After a failure of a named publisher, the returned messages become its
// publication, so that Inbox.Run can send them. The publication must share a UUID with them, see [progress.dropPublished].
func (p *progress) noteResult(result publish.Result) {
	if p.handover != nil {
		close(p.handover.reported)
	}

	if p.handover = nil; len(p.left.Returned) == 0 {
		return
	}

	if result.Err == nil {
		p.dropReturned()

		return
	}

	p.noteFailure(identity.LastError(result.Err), true)

	if result.Publisher != "" && p.left.Stamp != 0 && p.turn == nil && shareUUID(result.Messages, p.left.Returned) {
		p.left.Kept = append(slices.Clip(p.left.Kept), result.Publication)
		p.dropReturned()
	}
}

// readAnswer ends the handover if the router has answered.
func (p *progress) readAnswer() {
	if p.handover == nil {
		return
	}

	switch p.handover.answer() {
	case unanswered:
		return
	case published:
		p.dropReturned()
	case nacked:
		p.noteFailure(errNotReturned, true)
	case poisoned:
		p.withheld = true
		p.noteFailure(errNotReturned, true)
	case unproven:
		p.withheld = true
	}

	p.handover = nil
}

func (p *progress) dropReturned() {
	p.left.Returned = nil
	p.changes++
}

// dropPublished removes the calls that known lacks, because those are out. A call stays if known has any of its UUIDs: returned
// messages may have become a publication, and a middleware may have added or removed messages before that.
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
	uuids := uuidsOf(b)

	return slices.ContainsFunc(a, func(msg *message.Message) bool { return slices.Contains(uuids, msg.UUID) })
}

// isAhead reports whether saved outputs show progress that the known outputs lack. Returned messages that are no longer saved may
// have become a publication, which leaves the size unchanged.
func isAhead(saved, known wire.Outputs) bool {
	return size(saved) < size(known) || len(saved.Returned) < len(known.Returned)
}

// size counts the calls of publishers that outputs need.
func size(o wire.Outputs) int { return len(o.Kept) + min(len(o.Returned), 1) }

func withoutCancel(messages []*message.Message) []*message.Message {
	for _, msg := range messages {
		if msg.Context().Done() != nil {
			msg.SetContext(context.WithoutCancel(msg.Context()))
		}
	}

	return messages
}

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}
