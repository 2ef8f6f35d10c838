package process

import (
	"github.com/watermill-inbox/inbox/internal/core/interrupt"
	"github.com/watermill-inbox/inbox/internal/core/poison"
	"github.com/watermill-inbox/inbox/internal/core/relay"
)

// leavesToRedelivery reports whether a delivery must not publish, because its subscriber has cancelled it. The redelivery
// publishes the saved messages, perhaps at this very moment in another process. Publishing here would double them, or
// lose them in a GoChannel whose subscribers have stopped.
//
// A redelivery that comes after later events would reverse the order of their messages, which only that loss justifies.
func (p *Processor) leavesToRedelivery(c *Call, d relay.Delivery) bool {
	isCancelled := interrupt.Of(c.Context, c.Message) == interrupt.Cancelled

	canPostpone := isCancelled && !c.Nested && poison.CanNack(c.Context, c.Message) && p.Relay.CanPostpone(d)
	if !canPostpone {
		return false
	}

	return poison.ReturnsInOrder(c.Context) || p.Relay.Publishers.MayUseGoChannel(d.Outputs)
}
