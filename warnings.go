package inbox

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/attempt"
	"github.com/watermill-inbox/inbox/internal/broadcast"
	"github.com/watermill-inbox/inbox/internal/call"
	"github.com/watermill-inbox/inbox/internal/chain"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/process"
)

// defaultLogger sends warnings and errors to [slog.Default] and drops everything else, so a healthy service logs nothing.
// Watermill has no warning level: the inbox logs both with Error.
type defaultLogger struct {
	watermill.NopLogger
	fields watermill.LogFields
}

// Error looks up the default on each call, because a program may set it after [New].
func (l defaultLogger) Error(msg string, err error, fields watermill.LogFields) {
	watermill.NewSlogLogger(slog.Default()).Error(msg, err, l.fields.Add(fields))
}

func (l defaultLogger) With(fields watermill.LogFields) watermill.LoggerAdapter {
	return defaultLogger{fields: l.fields.Add(fields)}
}

var errUnsafeSetup = errors.New("the setup can lose or repeat events")

// warnOnce logs a mistake in the setup of a consumer, once for each consumer and problem.
func (c *config) warnOnce(consumer string, w warning) {
	if _, logged := c.loggedWarnings.LoadOrStore([2]string{consumer, w.problem}, true); !logged {
		c.logger.Error(w.problem+"; "+w.fix, errUnsafeSetup, watermill.LogFields{"consumer": identity.Printable(consumer)})
	}
}

type warning struct{ problem, fix string }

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

// reportCalls tells the subscriber that has dispatched a message about each call of h, and about the middlewares in front of h.
func reportCalls(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) (outputs []*message.Message, err error) {
		a, ok := attempt.From(msg.Context()).Dispatched()
		if !ok {
			return h(msg)
		}

		if a.Record(attempt.Entered{}); a.Source.IsSampled() {
			a.Source.NoteMiddlewares(chain.Outside() | attempt.Inspected)
		}

		succeeded := false

		defer func() { // a breaker also counts panics
			if !succeeded {
				a.Source.NoteFailure()
			}
		}()

		outputs, err = h(msg)
		succeeded = err == nil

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

	if found.Has(chain.CircuitBreaker) {
		tx.Work.Attempt.Source.NoteMiddlewares(attempt.InnerBreaker)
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

// watchForBroadcast counts a delivery from the broker. A nested handler must not wait for the detector's query.
func (ib *Inbox) watchForBroadcast(w *process.Work, state process.State) {
	switch {
	case w.Claim.IsLeased(), w.Nested:
	case state == process.Duplicate:
		ib.skips.NoteDuplicate(w.Context, w.Event)
	case state == process.Processed, state == process.Failed:
		ib.skips.NoteAttempt(w.Event)
	}
}

func (ib *Inbox) newBroadcastDetector() *broadcast.Detector {
	return broadcast.New(broadcast.Host{
		ProcessedAt: ib.findProcessedAt,
		Warn: func(consumer string) {
			ib.warnOnce(consumer, warning{
				"Inbox skips most events of a consumer, because another process has just handled them",
				"if every instance must handle every event, name the handler in WithoutHandlers",
			})
		},
	})
}

// findProcessedAt implements [broadcast.Host].ProcessedAt. It gives up soon, because a message waits for it.
func (ib *Inbox) findProcessedAt(ctx context.Context, keys []identity.Key) map[identity.Key]time.Time {
	ctx, cancel := context.WithTimeout(ctx, ib.db.Timing.Reserve)
	defer cancel()

	filter := Filter{Brief: true}
	for _, key := range keys {
		filter.Keys = append(filter.Keys, Key(key))
	}

	found := make(map[identity.Key]time.Time, len(keys))

	for entry, err := range ib.Entries(ctx, filter) {
		if err == nil { // otherwise the detector asks again later
			found[identity.Key(entry.Key)] = entry.ProcessedAt
		}
	}

	return found
}

// warnings are about mistakes in a handler that the inbox notices and cannot correct. Each is logged once.
type warnings struct {
	earlyAck, sharedIDs sync.Once
}

// warnOfEarlyAck warns, once, that a handler acks messages before the commit: if that fails, they are lost.
func (ib *Inbox) warnOfEarlyAck(msg *message.Message, ev Event) {
	if isClosed(msg.Acked()) {
		ib.warned.earlyAck.Do(func() {
			ib.logger.Error("Inbox saw a message acked before its commit; leave the ack to the router",
				errors.New("a handler calls Ack, or InstantAck runs inside the inbox"), fieldsOf(ev))
		})
	}
}

// reportIfLost reports each event that is lost because its message was acked before the handler or its commit failed.
func (ib *Inbox) reportIfLost(msg *message.Message, ev identity.Event, err error) {
	if isClosed(msg.Acked()) {
		ib.logger.Error("Inbox lost an event, because its handler acked the message and then failed; leave the ack to the router, and publish the event again", err, fieldsOf(Event(ev)))
	}
}
