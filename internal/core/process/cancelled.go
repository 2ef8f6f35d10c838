package process

import (
	"github.com/watermill-inbox/inbox/internal/core/interrupt"
	"github.com/watermill-inbox/inbox/internal/core/poison"
	"github.com/watermill-inbox/inbox/internal/core/relay"
)

// maxPostponements is how often a process leaves an event's messages to the next delivery. A Pub/Sub that keeps the
// publisher's context can repeat a cancelled message for ever.
const maxPostponements = 3

// leavesToRedelivery reports whether a delivery must not publish, because its subscriber has cancelled it. The redelivery
// publishes the saved messages, perhaps at this very moment in another process. Publishing here would double them, or
// lose them in a GoChannel whose subscribers have stopped.
func (p *Processor) leavesToRedelivery(c *Call, d relay.Delivery) bool {
	isCancelled := interrupt.Of(c.Context, c.Message) == interrupt.Cancelled && poison.IsRedelivered(c.Context)
	if !isCancelled || c.Nested || !p.Relay.CanPostpone(d) {
		return false
	}

	if p.postponements.Take(c.Event.Key, maxPostponements) {
		return false
	}

	isCounted := p.postponements.Add(c.Event.Key) > 0

	return isCounted
}
