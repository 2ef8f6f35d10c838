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
// to the router; see [publish.Postpone].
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
	publish.Postpone(d.Message, returned)

	return returned
}

// PublishExceptToGoChannels is like [Relay.Publish], but postpones the messages for GoChannels. If it does so and returns
// no error, it calls nack once the other messages are published, so that the redelivery does not repeat them.
func (r *Relay) PublishExceptToGoChannels(
	ctx context.Context, d Delivery, nack func(),
) (returned []*message.Message, err error) {
	skipped := r.Publishers.GoChannelsOf(d.Outputs.Kept)
	hasSkipped := len(skipped) > 0

	finish := func(hasWithheld bool) {
		if hasSkipped || hasWithheld {
			r.Save()
			nack()
		}
	}

	returned, err = r.publishExcept(context.WithoutCancel(ctx), d, skipped) // waits for its turn, as Postpone does
	r.Save()

	switch {
	case len(returned) > 0: // only the router knows their publisher
		publish.WithholdFromGoChannel(d.Message, returned, finish)
	case err == nil:
		finish(false)
	}

	return returned, err
}
