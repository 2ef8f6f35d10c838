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

// pingsPerIdleLimit allows for pings that find the connection busy.
const pingsPerIdleLimit = 4

// attend calls fn, which runs user code in the transaction. Meanwhile it keeps the server from ending the idle transaction, and
// lets package bypass find the handler.
func (t *transaction) attend(ctx context.Context, fn func() error) error {
	db, began := t.p.DB, time.Now()

	if limiter, ok := db.Engine.(store.IdleLimiter); ok && t.works[0].consumer.outlastsIdleLimit.Load() {
		if err := limiter.LiftIdleLimit(ctx, t.tx); err != nil {
			return t.works[0].Wrap(ctx, "lifting the idle limit for", err)
		}

		t.idleLimitLifted = true
	}

	stop := call.Every(db.Settings.Idle/pingsPerIdleLimit, func() bool {
		warning := advice.SlowHandler
		if prevented := t.session.KeepAlive(db.Settings.Idle); prevented {
			warning, t.missedPing = advice.UnpingedHandler, true
		}

		if w := t.running.Load(); w != nil && time.Since(began) >= db.Settings.Idle { // otherwise the claim waits for a duplicate
			t.p.Advice.WarnAt(warning, w.Event.Event, fmt.Errorf("the transaction has been open for %s", db.Settings.Idle))
		}

		return true
	})
	defer stop()

	handler := &bypass.Handler{DB: db, Tx: t.tx, Session: t.session, Advice: t.p.Advice, Fields: t.logFields}
	t.session.RecogniseOwner(handler.IsCalling)

	return handler.Run(fn)
}

// hitIdleLimit reports whether the server has probably ended the transaction for lack of pings.
func (t *transaction) hitIdleLimit() bool { return t.lost && t.missedPing && !t.idleLimitLifted }

// learnIdleLimit follows the end of a transaction. If that has hit the idle limit, the consumer's next transactions lift it.
func (t *transaction) learnIdleLimit() {
	if w := t.works[0]; t.hitIdleLimit() && !w.consumer.outlastsIdleLimit.Swap(true) {
		t.p.DB.Settings.Logger.Info("Inbox lost the transaction of a slow handler that it could not ping, and now runs "+
			"the handler without the server's idle limit", w.LogFields())
	}
}

func (t *transaction) logFields() watermill.LogFields {
	if w := t.running.Load(); w != nil {
		return w.LogFields()
	}

	return t.works[0].LogFields()
}

// isNested reports whether the transaction begins inside a running handler, which holds a connection.
func (t *transaction) isNested() bool {
	w := t.works[0]

	isRunning := func(p *attempt.Position) bool { return p.Call != nil && p.Call.Open() }

	return attempt.From(w.Context).Origin(isRunning) != nil || bypass.Find(t.p.DB.Pool.DB) != nil
}
