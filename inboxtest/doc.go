// Package inboxtest tests that a handler has its effect exactly once, even if its message is delivered many times and
// things go wrong.
//
// The inbox only protects what a handler writes with the transaction in its context. Typical mistakes are to use
// another connection, to keep something in memory that is then rolled back, or to ignore the error of a statement. Such
// a handler passes every test that calls it once, and in production its effect is doubled or lost. This package
// provokes the situations in which that happens:
//
//	func TestCharge(t *testing.T) {
//		env := inboxtest.New(t) // a temporary SQLite database with an inbox
//		env.Exec(t, `CREATE TABLE charges (order_id TEXT)`)
//
//		msg := message.NewMessage(watermill.NewULID(), []byte("order-1"))
//		inboxtest.RequireOnce(t, env, charge, msg, inboxtest.Count(t, `SELECT count(*) FROM charges`))
//	}
//
// [RequireOnce] runs the handler in a router, behind the inbox's middleware. It makes the handler fail and panic after
// its work, makes each of its statements fail, ends its context, and makes the commit fail, collide with another
// transaction, or succeed without an answer. Meanwhile copies of the message arrive, one after another and at the same
// time. If the effect is not there exactly once, the test fails and explains the most likely mistake.
//
// # The effect
//
// The effect is a number in the database that must grow by exactly one for each message: the number of charges, or of
// orders with a shipment. It is read after each delivery, outside of any transaction. If a handler succeeds although one of its
// statements has failed, it is also read in that transaction, so use the [sql.DB] that the function gets.
//
// # Databases
//
// [New] needs nothing installed. Use [NewWith] with a connection pool of your own for handlers with SQL that only
// PostgreSQL understands.
//
// # Limits
//
// Calls to other services, e-mails and files are not tested. They are repeated with each run of the handler, so make
// them outside of it or pass an idempotency key. Neither is what a handler writes in a goroutine that it
// does not wait for.
//
// A handler behind [inbox.Inbox.Subscriber] without the middleware must call [inbox.InTx] as its last step, which is not
// tested.
//
// Build repositories and prepare statements on env.Inbox.DB(). The inbox of an [Env] has a pool of its own, so its
// transactions refuse statements that were prepared on env.DB.
//
// On PostgreSQL, a handler can wait forever for a row that it has locked itself on another connection. Then only the
// timeout of the test ends it.
package inboxtest
