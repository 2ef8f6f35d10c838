package sharing_test

import (
	"cmp"
	"context"
	"fmt"
)

// operation is a method of a repository. It keeps its invariant on a plain pool, whichever operations run beside it.
type operation struct {
	name string
	run  func(ctx context.Context, r repository, e event) error

	locks int // on shared rows or gaps, which a handler holds until its event commits

	invariant  string
	violations string // counts the rows that break the invariant
	effects    string // counts the operation's runs; "" if some runs leave no trace
}

var operations = []operation{
	{
		name: "invoice", run: addPositionOrClose, locks: 1, invariant: "a closed invoice has the total of its positions",
		violations: `SELECT count(*) FROM {invoices} i WHERE closed = 1
			AND coalesce(total, -1) <> (SELECT coalesce(sum(amount), 0) FROM {positions} WHERE customer = i.id)`,
	},
	{
		name: "bonus", run: payBonus, locks: 2, invariant: "a customer gets one bonus",
		violations: "SELECT count(*) - count(DISTINCT customer) FROM {bonuses}",
	},
	{
		name: "order", run: placeOrder, invariant: "an order is confirmed",
		violations: "SELECT count(*) FROM {orders} WHERE state <> 2", effects: "SELECT count(*) FROM {orders}",
	},
	{
		name: "comment", run: addComment, locks: 2, invariant: "a post counts its comments",
		violations: "SELECT count(*) FROM {posts} p WHERE comments <> (SELECT count(*) FROM {comments} WHERE post = p.id)",
		effects:    "SELECT count(*) FROM {comments}",
	},
	{
		name: "withdraw", run: withdraw, locks: 1, invariant: "no account is overdrawn",
		violations: "SELECT count(*) FROM {accounts} a WHERE (SELECT sum(amount) FROM {withdrawals} WHERE customer = a.id) > 100",
	},
	{
		name: "count", run: countOptimistically, locks: 1, invariant: "no update is lost",
		violations: "SELECT count(*) FROM {counters} WHERE hits <> version", effects: "SELECT sum(hits) FROM {counters}",
	},
	{
		name: "visit", run: visitOrEdit, invariant: "a visit is recorded once",
		violations: "SELECT count(*) - count(DISTINCT event) FROM {visits}",
	},
}

var reads = []operation{
	{name: "read", run: readSettings},
	{name: "read shared rows", run: func(ctx context.Context, r repository, e event) error {
		return errorOf(r.number(ctx, "SELECT touched + hits FROM {accounts} a JOIN {counters} c ON c.id = a.id WHERE a.id = $1", e.customer))
	}},
}

func readSettings(ctx context.Context, r repository, _ event) error {
	return errorOf(r.number(ctx, "SELECT rate FROM {settings} WHERE id = 1"))
}

// addPositionOrClose relies on the invoice's row lock: no position is added once the invoice is closed.
func addPositionOrClose(ctx context.Context, r repository, e event) error {
	if e.choice%3 > 0 {
		return r.transact(ctx, func(tx session) error {
			open, err := tx.exec(ctx, "UPDATE {invoices} SET touched = touched + 1 WHERE id = $1 AND closed = 0", e.customer)
			if !open {
				return err
			}

			return errorOf(tx.exec(ctx, "INSERT INTO {positions} VALUES ($1, 5)", e.customer))
		})
	}

	if closed, err := r.exec(ctx, "UPDATE {invoices} SET closed = 1 WHERE id = $1 AND closed = 0", e.customer); !closed {
		return err
	}

	total, err := r.number(ctx, "SELECT coalesce(sum(amount), 0) FROM {positions} WHERE customer = $1", e.customer)
	if err != nil {
		return err
	}

	return errorOf(r.exec(ctx, "UPDATE {invoices} SET total = $1 WHERE id = $2", total, e.customer))
}

// payBonus relies on MySQL's gap locks and on SQLite's single writer. PostgreSQL has neither, and needs a lock.
func payBonus(ctx context.Context, r repository, e event) error {
	const pay = "INSERT INTO {bonuses} SELECT id, 50 FROM {accounts} a WHERE id = $1 AND NOT EXISTS (SELECT 1 FROM {bonuses} WHERE customer = a.id)"

	if !r.isPostgres() {
		return errorOf(r.exec(ctx, pay, e.customer))
	}

	return r.transact(ctx, func(tx session) error {
		if err := lockAccount(ctx, tx, e); err != nil {
			return err
		}

		return errorOf(tx.exec(ctx, pay, e.customer))
	})
}

// placeOrder shares no row with other events, but on MySQL it shares the gap at the end of the table.
func placeOrder(ctx context.Context, r repository, e event) error {
	const lookUp = "SELECT coalesce(max(state), 0) FROM {orders} WHERE id = $1"

	if state, err := r.number(ctx, lookUp, e.id); err != nil || state != 0 {
		return err
	}

	for _, write := range []string{"INSERT INTO {orders} VALUES ($1, 1)", "UPDATE {orders} SET state = 2 WHERE id = $1"} {
		if _, err := r.exec(ctx, write, e.id); err != nil {
			return err
		}
	}

	state, err := r.number(ctx, lookUp, e.id)
	if err == nil && state != 2 {
		return fmt.Errorf("the reloaded order has state %d", state)
	}

	return err
}

// addComment takes a shared lock on the post through the foreign key, and then needs an exclusive lock.
func addComment(ctx context.Context, r repository, e event) error {
	if _, err := r.exec(ctx, "INSERT INTO {comments} VALUES ($1)", e.customer); err != nil {
		return err
	}

	return errorOf(r.exec(ctx, "UPDATE {posts} SET comments = comments + 1 WHERE id = $1", e.customer))
}

// visitOrEdit reads two rows in a handler, and updates them in the opposite order in a request.
func visitOrEdit(ctx context.Context, r repository, e event) error {
	if e.isRequest {
		return r.transact(ctx, func(tx session) error {
			if _, err := tx.exec(ctx, "UPDATE {invoices} SET touched = touched + 1 WHERE id = $1", e.customer); err != nil {
				return err
			}

			return lockAccount(ctx, tx, e)
		})
	}

	return cmp.Or(
		errorOf(r.number(ctx, "SELECT touched FROM {accounts} WHERE id = $1", e.customer)),
		errorOf(r.exec(ctx, "INSERT INTO {visits} VALUES ($1)", e.id)),
		errorOf(r.number(ctx, "SELECT touched FROM {invoices} WHERE id = $1", e.customer)))
}

func lockAccount(ctx context.Context, tx session, e event) error {
	return errorOf(tx.exec(ctx, "UPDATE {accounts} SET touched = touched + 1 WHERE id = $1", e.customer))
}

// withdraw takes 30 from an account that began with 100.
func withdraw(ctx context.Context, r repository, e event) error {
	return r.transact(ctx, func(tx session) error {
		if err := lockAccount(ctx, tx, e); err != nil {
			return err
		}

		withdrawn, err := tx.number(ctx, "SELECT coalesce(sum(amount), 0) FROM {withdrawals} WHERE customer = $1", e.customer)
		if err != nil || withdrawn+30 > 100 {
			return err
		}

		return errorOf(tx.exec(ctx, "INSERT INTO {withdrawals} VALUES ($1, 30)", e.customer))
	})
}

func countOptimistically(ctx context.Context, r repository, e event) error {
	for {
		version, err := r.number(ctx, "SELECT version FROM {counters} WHERE id = $1", e.customer)
		if err != nil {
			return err
		}

		hits, err := r.number(ctx, "SELECT hits FROM {counters} WHERE id = $1", e.customer)
		if err != nil {
			return err
		}

		won, err := r.exec(ctx, "UPDATE {counters} SET hits = $1, version = version + 1 WHERE id = $2 AND version = $3", hits+1, e.customer, version)
		if won || err != nil {
			return err
		}
	}
}
