package inbox

import (
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/process"
	"github.com/watermill-inbox/inbox/internal/store"
)

// nesting describes the handlers around a call of the middleware. The middleware is nested if both the router and the
// handler have it, or if a handler calls another handler.
type nesting struct {
	parent *process.Tx // of the nearest outer handler, in any inbox; or nil
	open   *process.Tx // of the nearest running outer handler in this inbox; or nil
}

func (ib *Inbox) findNesting(msg *message.Message) nesting {
	parent := process.InheritedTx(msg.Context())

	return nesting{parent: parent, open: process.FindOpenTx(parent, ib.db)}
}

// alreadyHandles reports whether an outer call of the middleware has claimed this very message.
func (n nesting) alreadyHandles(msg *message.Message) bool {
	return n.open != nil && n.open.Work.Message == msg
}

// refuseCopy returns an error if the outer handler has claimed the event: a second claim would wait for it for ever.
func (n nesting) refuseCopy(ev store.Event) error {
	if n.open != nil && n.open.Work.Key == ev.Key {
		return fmt.Errorf("inbox: %w: a copy of event %s is being handled inside its own handler", ErrInFlight, ev)
	}

	return nil
}
