package process

import (
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/interrupt"
	"github.com/watermill-inbox/inbox/internal/core/poison"
	"github.com/watermill-inbox/inbox/internal/core/relay"
)

// publishOrPostpone publishes a delivery's messages, unless its subscriber has cancelled it. The redelivery then
// publishes the saved messages, perhaps at this very moment in another process. Publishing here would double them, or
// lose them in a GoChannel whose subscribers have stopped.
//
// A redelivery that comes after later events would reverse the order of their messages, which only that loss justifies.
func (p *Processor) publishOrPostpone(c *Call, d relay.Delivery) (returned []*message.Message, err error) {
	ctx, ticket := c.Context, c.Ticket
	isCancelled := interrupt.Of(ctx, c.Message) == interrupt.Cancelled

	canPostpone := isCancelled && !c.Nested && poison.CanNack(ctx, c.Message) && p.Relay.CanPostpone(d)
	if !canPostpone {
		return p.Relay.Publish(ctx, d)
	}

	nack := func() {
		ticket.RecordOutcome(ctx.Err()) // the key's next message must not publish either
		poison.Postpone(ctx)
	}

	if !poison.ReturnsInOrder(ctx) {
		return p.Relay.PublishExceptToGoChannels(ctx, d, nack)
	}

	returned = p.Relay.Postpone(ctx, d)

	nack()

	return returned, nil
}
