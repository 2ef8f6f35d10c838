package process

import (
	"context"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/pool/bypass"
	"github.com/watermill-inbox/inbox/internal/store"
)

// pingsPerIdleLimit is more than 1, because a ping is omitted while the connection is busy.
const pingsPerIdleLimit = 4

// keepAlive calls fn, which runs user code in the transaction. Meanwhile it keeps the server from ending the idle transaction, and
// lets package bypass find the handler.
func (t *Transaction) keepAlive(ctx context.Context, fn func() error) error {
	db, began := t.p.DB, time.Now()

	if limiter, ok := db.Engine.(store.IdleLimiter); ok && t.Members[0].Call.consumer.outlastsIdleLimit.Load() {
		if err := limiter.LiftIdleLimit(ctx, t.Store); err != nil {
			return t.Members[0].Call.Wrap(ctx, "lifting the idle limit for", err)
		}

		t.idleLimitLifted = true
	}

	stop := call.Every(db.Settings.Idle/pingsPerIdleLimit, func() bool {
		warning := advice.SlowHandler
		if prevented := t.Session.KeepAlive(db.Settings.Idle); prevented {
			warning, t.missedPing = advice.UnpingedHandler, true
		}

		if tx := t.running.Load(); tx != nil && time.Since(began) >= db.Settings.Idle { // otherwise the claim waits for a duplicate
			t.p.Advice.WarnAt(warning, tx.Call.Event.Event, fmt.Errorf("the transaction has been open for %s", db.Settings.Idle))
		}

		return true
	})
	defer stop()

	handler := &bypass.Handler{DB: db, Tx: t.Store, Session: t.Session, Advice: t.p.Advice, Fields: t.logFields}
	t.Session.RecogniseOwner(handler.IsCalling)

	return handler.Run(fn)
}

// hitIdleLimit reports whether the server has probably ended the transaction for lack of pings.
func (t *Transaction) hitIdleLimit() bool { return t.lost && t.missedPing && !t.idleLimitLifted }

// learnIdleLimit follows the end of a transaction. If the server has ended it for being idle, the consumer's next
// transactions lift the limit.
func (t *Transaction) learnIdleLimit() {
	if c := t.Members[0].Call; t.hitIdleLimit() && !c.consumer.outlastsIdleLimit.Swap(true) {
		t.p.DB.Settings.Logger.Info("Inbox lost the transaction of a slow handler that it could not ping, and now runs "+
			"the handler without the server's idle limit", c.Event.LogFields())
	}
}

func (t *Transaction) logFields() watermill.LogFields {
	if tx := t.running.Load(); tx != nil {
		return tx.Call.Event.LogFields()
	}

	return t.Members[0].Call.Event.LogFields()
}

// isNested reports whether the call is made inside a running handler, which holds a connection.
func (c *Call) isNested() bool {
	isRunning := func(p *attempt.Position) bool { return p.Call != nil && p.Call.Open() }

	return attempt.From(c.Context).Origin(isRunning) != nil || bypass.Find(c.DB.Pool.DB) != nil
}
