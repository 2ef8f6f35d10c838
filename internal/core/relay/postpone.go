package relay

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/publish"
)

// CanPostpone reports whether [Relay.Run] would publish all messages of a postponed delivery if no redelivery came.
func (r *Relay) CanPostpone(d Delivery) bool {
	if d.hasInboxSubscriber() || !r.resendsOutputsOf(d) {
		return false
	}

	return d.ReturnTo == Nobody || d.routerTopic() != "" && publish.CanWithhold(d.Message)
}

// Postpone takes the place of [Relay.Publish], and publishes nothing. The caller nacks the message, and passes the result
// to the router; see [publish.Withhold].
func (r *Relay) Postpone(ctx context.Context, d Delivery) (returned []*message.Message) {
	// The redelivery may be publishing in this process. Its progress would be lost without waiting for its turn.
	p, left, _ := r.takeTurn(context.WithoutCancel(ctx), d)
	defer r.endTurn(p)

	if d.ReturnTo == Nobody || len(left.Returned) == 0 {
		return nil
	}

	returned = r.Publishers.Detach(ctx, left.Returned)

	const withError = true // a redelivery need not wait for the router

	r.handOver(p, d, returned, withError)
	publish.Withhold(d.Message, returned, nil)

	return returned
}
