package inboxtest

import (
	"context"
	"database/sql"
	"errors"
	"sync"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// faults makes the inbox's connections fail according to a plan, and records what the handler does on them. One
// delivery of [RequireOnce] goes through these steps:
//
//  1. RequireOnce calls arm with a plan, for example "fail the second statement, and refuse the commit".
//  2. Just before the handler runs, RequireOnce sends the fake statement startOfHandler through the handler's
//     transaction. The connection that gets it calls enter, and is the working connection from then on.
//  3. Every connection calls onExecution or onStatement for each statement. The statements of the working connection
//     are counted, and the planned statement fails.
//  4. When the handler has ended, RequireOnce calls leave.
//  5. The inbox commits, and onCommit returns the planned error. Before a refused commit is rolled back, inspect lets
//     RequireOnce read the effect inside the transaction.
//  6. RequireOnce reads what the handler did from latestRun.
type faults struct {
	mu      sync.Mutex
	plan    plan
	working *conn // the connection of the running handler, or nil
	run     handlerRun
}

// plan describes the faults to inject.
type plan struct {
	statement int     // number of the handler's statement that fails, from 1
	commits   []error // errors of the next commits; with errAnswerLost, the commit succeeds

	// needsContext refuses writes that lack the message's context, and notes such published messages. Set it only while
	// a single message is in flight.
	needsContext bool

	inspect func(db *sql.DB) // looks into a transaction whose commit is refused; may be nil
}

// handlerRun is what a handler did in its latest run.
type handlerRun struct {
	statements int    // the number of statements sent in the transaction
	failed     string // the statement that was made to fail
	endedTx    bool   // the handler committed or rolled back

	withoutContext string // a write that lacked the message's context
	inTx           inTxUsage

	publishedWithoutContext bool
}

func (f *faults) arm(p plan) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.plan = p
}

// startOfHandler is a fake statement that reveals the connection of the handler's transaction. It never reaches the
// database.
const startOfHandler = "inboxtest: the handler starts"

// enter records that a handler starts to run in the transaction on c.
func (f *faults) enter(c *conn) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.working = c
	f.run = handlerRun{}
	c.ranHandler = true
}

// leave records that the handler's run has ended, so that later statements do not count as the handler's.
func (f *faults) leave() {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.working = nil
}

func (f *faults) latestRun() handlerRun {
	f.mu.Lock()
	defer f.mu.Unlock()

	return f.run
}

// onExecution is called when a statement is executed rather than prepared. It calls onStatement. If the plan has
// needsContext, it also refuses a write that lacks the message's context while the handler runs. Such a write cannot
// join the handler's transaction, and could wait for the handler's locks.
func (f *faults) onExecution(ctx context.Context, c *conn, query string) error {
	if err := f.onStatement(c, query); err != nil {
		return err
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	besideHandler := f.working != nil && f.working != c
	if !f.plan.needsContext || !besideHandler {
		return nil
	}

	hasContext := c.begunForMessage || isOfMessage(ctx)
	if hasContext || bridge.IsPlainRead(query) {
		return nil
	}

	f.run.withoutContext = query

	return errors.New("inboxtest: the statement lacks the message's context")
}

// onStatement counts a statement of the running handler, and returns an error if the plan makes that statement fail.
func (f *faults) onStatement(c *conn, query string) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.working != c {
		return nil
	}

	f.run.inTx.observe(query)

	f.run.statements++
	if f.run.statements != f.plan.statement {
		return nil
	}

	f.run.failed = query

	return errInjected
}

// notePublishWithoutContext is called when Inbox.Publisher gets a message that lacks a delivered message's context.
func (f *faults) notePublishWithoutContext() {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.plan.needsContext && f.working != nil {
		f.run.publishedWithoutContext = true
	}
}

// onRollback is called before a rollback, which never fails.
func (f *faults) onRollback(c *conn) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.working == c {
		f.run.endedTx = true
	}
}

// onCommit is called before a commit, and returns the plan's next error for it, or nil. The inbox's own transactions,
// such as those of inbox.Once and of its probes, never fail.
func (f *faults) onCommit(c *conn) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.working == c { // the handler is still running, so the commit is its own
		f.run.endedTx = true

		return nil
	}

	commitsHandlersWork := c.ranHandler && f.working == nil
	if !commitsHandlersWork || len(f.plan.commits) == 0 {
		return nil
	}

	err := f.plan.commits[0]
	f.plan.commits = f.plan.commits[1:]

	return err
}

// inspect lets the test look into a transaction before its commit is refused. It does so in a goroutine of its own:
// t.Fatal would end the committing goroutine, and database/sql would never release the connection.
func (f *faults) inspect(c *conn) {
	f.mu.Lock()
	look := f.plan.inspect
	f.mu.Unlock()

	if look == nil {
		return
	}

	//orchestrion:ignore Datadog's wrapper would trace the statements of the handler's connection again
	db := sql.OpenDB(inside{c})
	defer db.Close()

	var looked sync.WaitGroup

	looked.Go(func() { look(db) })
	looked.Wait()
}

// inTxUsage follows a handler's calls of inbox.InTx by their savepoints.
type inTxUsage struct {
	open         bool // an outermost call is running
	completed    int  // outermost calls that succeeded
	wroteOutside bool // the handler also wrote outside InTx, so it needs the middleware, which allows many calls
}

func (u *inTxUsage) observe(query string) {
	switch query {
	case "SAVEPOINT " + bridge.OutermostInTx:
		u.open = true
	case "ROLLBACK TO SAVEPOINT " + bridge.OutermostInTx:
		u.open = false
	case "RELEASE SAVEPOINT " + bridge.OutermostInTx:
		if u.open {
			u.completed++
		}

		u.open = false
	default:
		u.wroteOutside = u.wroteOutside || (!u.open && !bridge.IsPlainRead(query))
	}
}
