package relay

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/store"
)

// The delivery that commits an event publishes its outputs. A duplicate in another process may already be waiting for
// that commit, and would publish them too. So the commit also stores a reservation:
//
//  1. Reserve adds it to the outputs, which costs no statement.
//  2. AwaitReservation lets a duplicate read the outputs again until the reservation has ended.
//  3. The holder's next save deletes the row. If messages stay saved, the save removes the reservation, see release.
//
// A reservation expires by itself if its holder dies. It ends at a point in time, so the reservations of a dead process
// expire together. A wrong clock can only cost that wait or repeat a message.

// The pause before a waiting duplicate reads the outputs again is a quarter of its wait, within these bounds.
const (
	shortestReread = 10 * time.Millisecond
	longestReread  = 100 * time.Millisecond
)

// Reserve gives the outputs of a new commit a reservation, if a duplicate could see them being deleted. Replies stay
// saved, and so do returned messages that no router publishes. ctx belongs to the event's message, and returnTo gets
// the returned messages.
func (r *Relay) Reserve(ctx context.Context, o *wire.Outputs, returnTo Recipient) {
	isRouted := returnTo == Router && msgstate.Publishes(ctx)
	returnsReply := publish.IsReply(wire.Publication{Messages: o.Returned})

	if waits(*o) || isRouted && !returnsReply {
		o.Reservation = wire.Reservation{Holder: r.Holder, Until: time.Now().Add(r.DB.Timing.Reservation).UnixMilli()}
	}
}

// IsReserved reports whether another process is probably publishing the outputs. The deliveries in this process take
// turns instead, so a delivery whose commit got no answer does not wait for itself.
func (r *Relay) IsReserved(o wire.Outputs) bool {
	left := time.Until(time.UnixMilli(o.Reservation.Until))
	isPlausible := left < 2*r.DB.Timing.Reservation // otherwise the holder's clock is far ahead

	return o.Reservation.Holder != r.Holder && left > 0 && isPlausible
}

// AwaitReservation waits until a duplicate's outputs are no longer reserved, or giveUp returns true. It returns the
// outputs that are still saved then.
func (r *Relay) AwaitReservation(ctx context.Context, d Occasion, giveUp func() bool) wire.Outputs {
	began := time.Now()

	if !d.ranHandler() && began.UnixMilli() < d.Outputs.Reservation.Until {
		r.withLock(func() { r.duplicateAt = began })
	}

	for r.IsReserved(d.Outputs) && !giveUp() {
		waited := time.Since(began)
		if waited >= r.DB.Timing.Reservation { // the holder's clock is slightly ahead
			d.Outputs.Reservation = wire.Reservation{}

			break
		}

		time.Sleep(min(max(waited/4, shortestReread), longestReread))

		d.Outputs = r.readAgain(ctx, d)
	}

	return d.Outputs
}

// readAgain returns what is still saved of a delivery's outputs. It returns d.Outputs if it cannot read them.
func (r *Relay) readAgain(ctx context.Context, d Occasion) wire.Outputs {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.DB.Timing.Publish)
	defer cancel()

	events := []store.Event{d.Event}
	if d.Event.Former != nil { // an old process may have committed the event under that identity
		events = append(events, *d.Event.Former)
	}

	for _, event := range events {
		saved, err := r.DB.ReadOutputs(ctx, event)
		if err != nil {
			return d.Outputs
		}

		if saved.Stamp == d.Outputs.Stamp {
			return saved
		}
	}

	return wire.Outputs{}
}

// release removes this process's reservation from outputs that stay saved after their delivery, as after a failure.
// The caller holds r.mu.
func (r *Relay) release(p *progress) {
	isHeld := p.left.Reservation.IsSet() && p.left.Reservation.Holder == r.Holder
	isDelivering := p.turn != nil || p.handover != nil && !p.handover.withError

	if isHeld && !isDelivering && !p.left.IsEmpty() {
		p.left.Reservation = wire.Reservation{}
		p.changes++
	}
}
