package process

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/poison"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A refused message is nacked, and not every subscriber delivers it again. So the inbox also stores a letter beside the
// event, as it does for a collision. The event itself gets no record, and any later delivery is handled as usual.
//
//	the message                          gets a letter
//	is refused in its handler's call     unless it is certain to come again
//	lacks an id, or waits in a pause     only if it is known to be at risk, because such messages come by the thousand

// generatedIDKey marks the message of a letter whose id the inbox has generated. The topic's other consumers have other
// ids for that message, so the recipe in docs/refused-events.md does not publish it again.
const generatedIDKey = "_inbox_generated_id"

// Refused is a message whose letter is to be stored.
type Refused struct {
	Context   context.Context
	Event     store.Event      // its id is empty if the message has none
	Message   *message.Message // as the inbox has got it
	Delivered *message.Message // as its subscriber has delivered it
	Why       error
}

// returnAfterRefusal says whether a refused message comes again, after any number of nacks and restarts.
func returnAfterRefusal(ctx context.Context) msgstate.Return {
	sub := msgstate.SubscriberOf(ctx)
	if sub.MayForget() || sub.Limit == msgstate.KnownLimit {
		return msgstate.No
	}

	if sub.AfterNack == msgstate.Yes && sub.AfterRestart == msgstate.Yes && sub.Limit == msgstate.NoKnownLimit {
		return msgstate.Yes
	}

	return poison.PresetRedelivers(ctx)
}

// keepRefused is called for a call that has failed with a refusal, or with a BeginTx that needs a stricter level. The
// first such BeginTx is no refusal yet, but a subscriber that forgets gives the event no second call.
func (p *Processor) keepRefused(c *Call, why error) {
	if c.ownsMessage() && returnAfterRefusal(c.Context) != msgstate.Yes {
		p.keepUnlessPoisoned(c.refused(why))
	}
}

// keepWaiting is called before a call waits behind the refusal of other events. That wait may outlast the process.
func (p *Processor) keepWaiting(c *Call, refusal error) {
	if c.ownsMessage() && returnAfterRefusal(c.Context) == msgstate.No {
		p.KeepRefused(c.refused(fmt.Errorf("it has waited behind the refusal of other events: %w", refusal)))
	}
}

// KeepUnidentified is called for a message without an id.
func (p *Processor) KeepUnidentified(msg *message.Message, ev store.Event, why error) {
	ctx := msg.Context()

	_, isDispatched := attempt.From(ctx).Dispatched()
	if !isDispatched && returnAfterRefusal(ctx) == msgstate.No {
		p.keepUnlessPoisoned(Refused{Context: ctx, Event: ev, Message: msg, Delivered: poison.AsDelivered(msg), Why: why})
	}
}

func (p *Processor) keepUnlessPoisoned(r Refused) {
	r.Message = r.Message.Copy() // the middlewares may change the message before the poison queue has decided

	poison.UnlessPoisoned(r.Context, func() { p.KeepRefused(r) })
}

// ownsMessage is false if a subscriber of an inbox stores the message, or if the call fails another handler's message.
func (c *Call) ownsMessage() bool {
	_, isDispatched := attempt.From(c.Context).Dispatched()

	return !isDispatched && (msgstate.IsReceived(c.Context, c.Message) || !c.isNested())
}

func (c *Call) refused(why error) Refused {
	r := Refused{Context: c.Context, Event: c.Event, Message: c.Message, Delivered: poison.AsDelivered(c.Message), Why: why}
	if c.Nested && !msgstate.IsReceived(c.Context, c.Message) { // the context has the snapshot of another message
		r.Delivered = c.Message
	}

	if msgstate.DeliveryID(c.Message) == c.Event.ID { // otherwise each republished copy would get another id
		r.Delivered.UUID = c.Event.ID
		r.Delivered.Metadata.Set(generatedIDKey, "true")
	}

	return r
}
