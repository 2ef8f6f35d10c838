// Package line presents [ordering.Ticket] to the module brokers. Released versions of that module compile against these
// names, so they are frozen. The core uses package ordering.
package line

import (
	"cmp"
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/ordering"
)

// Place is an [ordering.Ticket]. Nil stands for [ordering.Unordered].
type Place ordering.Ticket

func (p *Place) ticket() *ordering.Ticket { return cmp.Or((*ordering.Ticket)(p), ordering.Unordered) }

// Around returns the place in a message's context, or nil.
func Around(ctx context.Context) *Place {
	if t := ordering.FromContext(ctx); t != ordering.Unordered {
		return (*Place)(t)
	}

	return nil
}

// Behind is [ordering.Ticket.Next].
func (p *Place) Behind() *Place { return (*Place)(p.ticket().Next()) }

// NewContext is [ordering.Ticket.NewContext]. The place must not be nil.
func (p *Place) NewContext(ctx context.Context, msg *message.Message, next func()) context.Context {
	return (*ordering.Ticket)(p).NewContext(ctx, msg, next)
}

// DispatchNext is [ordering.Ticket.DispatchNext].
func (p *Place) DispatchNext() { p.ticket().DispatchNext() }

// PreviousDecided is [ordering.Ticket.PredecessorDone].
func (p *Place) PreviousDecided() <-chan struct{} { return p.ticket().PredecessorDone() }

// PreviousFailed is [ordering.Ticket.PredecessorFailed].
func (p *Place) PreviousFailed() bool { return p.ticket().PredecessorFailed() }

// Decide is [ordering.Ticket.RecordOutcome].
func (p *Place) Decide(err error) { p.ticket().RecordOutcome(err) }

// Refuse is [ordering.Ticket.NackAfterPredecessor].
func (p *Place) Refuse() { p.ticket().NackAfterPredecessor() }

// Refused is [ordering.Ticket.WasRefused].
func (p *Place) Refused() bool { return p.ticket().WasRefused() }
