package process

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/pool/session"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A handler's transaction keeps locks and a connection that a pool would release after each statement. If the handler
// waits for code that needs them, such as the holder of a mutex, the result is a deadlock that no server can see.
//
// The inbox cannot tell that deadlock from a slow handler with a queue behind it. So it rolls back a transaction that
// stays unused while others wait for it, and lets the handler's reaction decide. A deadlocked handler returns at once,
// and its attempt fails. A slow handler takes its time; it runs again, and its consumer gets enough time from then on.

const (
	// blockingChecks is how many pings in a row (see keepAlive) must find that the handler does not use the transaction
	// while others wait for it. With the default idle limit, these pings take at most 45 s, so a waiting statement
	// outlives MySQL's default lock wait timeout of 50 s.
	blockingChecks = 3

	// After a handler has proved slow, its consumer may block others for slowMargin times that handler's duration.
	slowMargin = 4
)

// deadlockWatch is the state of the search for such a deadlock in one transaction. Only the goroutine of the pings may
// use it until the pings stop.
type deadlockWatch struct {
	statements int64     // the transaction's count of statements at the latest check
	checks     int       // consecutive checks that have found the transaction unused and in demand
	since      time.Time // the time of the first of these checks
	rolledBack bool
}

// lastRollback is the time at which a watch has last rolled back a transaction of an inbox. If several handlers queue
// for a mutex, a handler may be freed by another handler's rollback.
type lastRollback struct{ at atomic.Pointer[time.Time] }

// checkForDeadlock is called after each ping, and reports whether it has rolled the transaction back.
func (t *Transaction) checkForDeadlock() bool {
	w := &t.watch
	db := t.p.DB

	m := t.running.Load()
	demand := session.NoDemand
	if t.mayRollBack(m) {
		demand = t.Session.FindDemand(db.Timing.Bypass, db.Settings.Idle)
	}

	if statements := t.Store.Statements(); demand == session.NoDemand || statements != w.statements {
		w.statements = statements
		w.checks = 0
	}

	if demand == session.NoDemand {
		return false
	}

	w.checks++
	if w.checks == 1 {
		w.since = time.Now()
	}

	overdue := w.checks >= blockingChecks && time.Since(w.since) >= time.Duration(m.Call.consumer.mayBlockFor.Load())
	if overdue && t.mayRollBack(m) { // the handler may have returned during the check
		t.rollBack(m, demand)
	}

	return w.rolledBack
}

// mayRollBack reports whether a handler is running that can be repeated, and whose wait has no other limit. The other
// limits are inbox.WithTxTimeout, and package bypass's watch over a statement on the pool.
func (t *Transaction) mayRollBack(m *Member) bool {
	return m != nil && m.Open() && t.Session.CanGiveWay() && t.p.Timeout == 0 && !t.handler.IsWatched()
}

// rollBack frees the transaction's locks and its connection. It leaves the handler's context alone, because a cancelled
// context would also make a slow handler return at once.
func (t *Transaction) rollBack(m *Member, demand session.Demand) {
	wanted := "one of its locks"

	if demand == session.ConnectionDemand {
		wanted = fmt.Sprintf("its connection (the pool has %d)", t.Store.PoolSize())
		t.p.DB.AdmitFewerHandlers()
	}

	reason := fmt.Errorf("inbox: the transaction was rolled back after %s, "+
		"because the handler did not use it while others waited for %s; the handler may be in a deadlock with them, "+
		"through a mutex or a statement outside its transaction",
		time.Since(t.began).Round(time.Second), wanted)

	now := time.Now()
	// The time is stored first, because the rollback frees other handlers, which read it in judgeRollback.
	store.StateOf[lastRollback](t.p.DB).at.Store(&now)

	t.watch.rolledBack = true
	t.Session.GiveWayNow(reason)
	t.p.Advice.WarnEvery(t.p.DB.Timing.Idle, advice.BlockingHandler, m.Call.Event.Event, reason)
}

// judgeRollback is called when the user code has ended, and decides whether a rollback has resolved a deadlock:
//
//	the handler has returned                  verdict
//	long after the rollback                   slow: it runs again, and may block others for longer
//	at once                                   deadlocked: the attempt fails
//	at once, but it has the sql.Tx itself     slow at the call's first rollback, and deadlocked at a later one
//
// The last case is uncertain, because the handler may have been using the transaction unseen, and then also returns at
// once.
func (t *Transaction) judgeRollback() {
	if !t.watch.rolledBack {
		return
	}

	c := t.running.Load().Call
	rolledBackAt := store.StateOf[lastRollback](t.p.DB).at.Load()
	returnedAtOnce := time.Since(*rolledBackAt) < t.p.DB.Timing.Resume

	if returnedAtOnce { // handlers that share a mutex would also deadlock with each other
		c.consumer.hasDeadlocked.Store(true)
		c.consumer.throttle.beginLongestPhase()
	}

	if returnedAtOnce && !t.Session.IsExposed() {
		t.deadlocked = true

		return
	}

	// The handler is slow, or it has the sql.Tx itself.
	c.consumer.mayBlockFor.Store(int64(slowMargin * time.Since(t.began)))
	t.deadlocked = returnedAtOnce && c.settings.rolledBack
	c.settings.rolledBack = true
}

// throttlePatience returns how long a call waits for the throttle while no transaction ends. After a deadlock, the call
// must not join transactions that still wait for their rollback.
func (p *Processor) throttlePatience(c *Call) time.Duration {
	if c.consumer.hasDeadlocked.Load() {
		return p.DB.Timing.Idle
	}

	return p.DB.Timing.Throttle
}
