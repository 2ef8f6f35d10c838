// Package inboxtest tests that a handler has its effect exactly once, even if its message is redelivered and faults
// occur.
//
// The inbox protects only the writes that a handler makes in the transaction in its context. Typical mistakes are to
// use another connection, to keep in-memory state from an attempt that was rolled back, or to ignore the error of a
// statement. Such a handler passes every test that calls it once, and in production its effect is doubled or lost. This
// package provokes the situations in which that happens:
//
//	func TestCharge(t *testing.T) {
//		env := inboxtest.New(t) // a temporary SQLite database with an inbox
//		env.Exec(t, `CREATE TABLE charges (order_id TEXT)`)
//
//		msg := message.NewMessage(watermill.NewULID(), []byte("order-1"))
//		inboxtest.RequireOnce(t, env, charge, msg, inboxtest.Count(t, `SELECT count(*) FROM charges`))
//	}
//
// [RequireOnce] runs the handler in a router, behind the inbox's middleware. It makes the handler, its statements, the
// commit and the publishing fail, and delivers duplicates. Unless the effect occurs exactly once, the test fails and
// explains the most likely mistake.
//
// # The effect
//
// The effect is a number in the database that must grow by exactly one for each message: the number of charges, or of
// orders with a shipment. It is read after each delivery, outside of any transaction. If a handler succeeds although
// one of its statements has failed, it is also read in that transaction, so use the [sql.DB] that the function gets.
//
// # Databases
//
// [New] uses an embedded SQLite database. If the handler's SQL needs another database, pass a connection pool to
// [NewWith]. A handler that calls [inbox.Once] needs such a database too, and pgxinbox needs a pool of pgx's driver.
//
// # Warnings
//
// The inbox logs a warning when it finds a mistake in a service's setup or code. [StrictLogger] turns these warnings
// into failures of the test:
//
//	env := inboxtest.New(t, inbox.WithLogger(inboxtest.StrictLogger(t)))
//
// # Limits
//
// The package cannot observe calls to other services, emails or files. These effects repeat with each attempt. It also
// cannot observe writes by goroutines that outlive the handler.
//
// A handler behind [inbox.Inbox.Subscriber] without the middleware must write only in [inbox.InTx], as its last step.
// The package does not check this.
//
// Build repositories and prepare statements on env.Inbox.DB(), and build buses on env.Inbox.Publisher. The inbox of an
// [Env] has a pool of its own, so its transactions refuse statements that were prepared on env.DB.
//
// On PostgreSQL, a handler can wait forever for a row that it has locked itself on another connection. The test then
// hangs until its timeout.
package inboxtest
