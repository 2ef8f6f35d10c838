package inbox

import (
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/attempt"
	"github.com/watermill-inbox/inbox/internal/call"
	"github.com/watermill-inbox/inbox/internal/chain"
	"github.com/watermill-inbox/inbox/internal/process"
)

// guarded returns h under the transactional middleware, protected from the other middlewares in its chain: a wrong order
// is corrected where possible, and reported once.
func (ib *Inbox) guarded(h message.HandlerFunc, transactional message.HandlerMiddleware) message.HandlerFunc {
	g := &chainGuard{ib: ib, handler: h}
	inTransaction := transactional(g.callHandler)

	return func(msg *message.Message) ([]*message.Message, error) {
		if running, ok := attempt.From(msg.Context()).RunningCall(ib.db); ok && running.WasGiven(msg) {
			return h(msg) // both the router and the handler have the middleware
		}

		if g.deliveries.Next() {
			g.inspectOutside(msg)
		}

		outputs, err := inTransaction(msg)

		switch {
		case err == nil:
		case errors.As(err, new(chain.PoisonedError)): // rolled back, as if the PoisonQueue were outside
			return nil, nil
		case errors.Is(err, ErrAlreadyAcked):
			g.warn(msg, warning{
				"Inbox cannot handle a message that is already acked or nacked",
				"remove InstantAck, and leave the ack to the router",
			})
		case errors.Is(err, ErrNoEventID):
			g.warn(msg, warning{
				"Inbox nacks messages that have no event id",
				"fix the producer, or set WithEventID",
			})
		}

		return outputs, err
	}
}

// chainGuard watches the middleware chain of one handler. It is safe for concurrent use.
type chainGuard struct {
	ib                *Inbox
	handler           message.HandlerFunc
	deliveries, calls call.Sampler
}

var deduplicatorWarning = warning{
	"Inbox found Deduplicator on a handler, which drops the retries of failed messages",
	"remove Deduplicator",
}

// insideWarnings are logged for code that runs inside the transaction.
var insideWarnings = map[chain.Parts]warning{
	chain.Retry: {
		"Inbox found Retry inside its transaction, where failed attempts cannot always be undone",
		"add Retry before ib.Middleware, or use ib.AddHandler",
	},
	chain.PoisonQueue: {
		"Inbox found PoisonQueue inside its transaction, where it hides failures",
		"add PoisonQueue before ib.Middleware, or use ib.AddHandler",
	},
	chain.IgnoreErrors: {
		"Inbox found IgnoreErrors inside its transaction, which commits the partial writes of a failed handler",
		"add IgnoreErrors before ib.Middleware, or use ib.AddHandler",
	},
	chain.Unknown: {
		"Inbox does not know a middleware of this Watermill version that runs inside its transaction",
		"if the middleware retries or hides errors, add it before ib.Middleware, or use ib.AddHandler",
	},
	chain.Deduplicator: deduplicatorWarning,
	chain.PoolWrite: {
		"Inbox saw a handler write to a sql.DB outside its transaction, so a retry repeats the write",
		"use ib.DB() or TxFromContext, or pass inbox.WithoutTx(ctx) if that is intended",
	},
}

// callHandler runs inside the transaction.
func (g *chainGuard) callHandler(msg *message.Message) ([]*message.Message, error) {
	tx := process.TxAt(attempt.From(msg.Context()))

	outputs, found, err := chain.Run(tx, g.handler, msg, g.calls.Next())
	if found == 0 {
		return outputs, err
	}

	for part, w := range insideWarnings {
		if found.Has(part) {
			g.warn(msg, w)
		}
	}

	if found.Has(chain.RequestHandler) && err == nil && len(outputs) == 0 && len(tx.Kept()) == 0 {
		g.warn(msg, warning{
			"Inbox saw a request answered before its commit",
			"give the backend a Publisher from ib.Publisher, or use cqrsinbox.NewRequestProcessor with cqrsinbox.Replies",
		})
	}

	return outputs, err
}

func (g *chainGuard) inspectOutside(msg *message.Message) {
	if chain.Callers().Has(chain.Deduplicator) {
		g.warn(msg, deduplicatorWarning)
	}

	if !call.IdentifiesGoroutines() {
		g.warn(msg, warning{
			"Inbox cannot tell goroutines apart with this version of Go, so concurrent calls of InTx or BeginTx in a handler may overlap",
			"upgrade the inbox, or use a version of Go from docs/supported.md",
		})
	}

	const requeuer = "requeuer" // the handler of Watermill's component
	if message.HandlerNameFromCtx(msg.Context()) == requeuer && msg.Metadata.Get(chain.PoisonReasonKey) != "" {
		g.warn(msg, warning{
			"Inbox deduplicates Watermill's requeuer, which then drops an event that fails twice",
			"give the requeuer its own router, or use ib.AddHandler instead of ib.Middleware on the router",
		})
	}
}

func (g *chainGuard) warn(msg *message.Message, w warning) {
	g.ib.warnOnce(message.HandlerNameFromCtx(msg.Context()), w)
}
