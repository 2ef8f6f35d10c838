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

	stop := call.Every(db.Settings.Idle/pingsPerIdleLimit, func() bool {
		if w := t.running.Load(); w != nil && time.Since(began) >= db.Settings.Idle { // otherwise the claim waits for a duplicate
			t.p.Advice.WarnAt(advice.SlowHandler, w.Event.Event, fmt.Errorf("the transaction has been open for %s", db.Settings.Idle))
		}

		t.ping(ctx)

		return true
	})
	defer stop()

	handler := &bypass.Handler{DB: db, Tx: t.tx, Session: t.session, Advice: t.p.Advice, Fields: t.logFields}
	t.session.RecogniseOwner(handler.IsCalling)

	return handler.Run(fn)
}

// ping restarts the server's idle limit, which then only ends the transactions of vanished hosts.
func (t *transaction) ping(ctx context.Context) {
	if t.p.DB.Engine.OneWriter() { // an embedded database has no such limit
		return
	}

	t.session.IfIdle(func(conn store.IdleConn) {
		ctx, cancel := context.WithTimeout(ctx, t.p.DB.Settings.Idle)
		defer cancel()

		_ = conn.Ping(ctx) // the next statement reports a broken connection
	})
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
