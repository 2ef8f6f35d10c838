package main

import (
	"context"
	"database/sql"
	"fmt"
	"io"

	"github.com/watermill-inbox/inbox"
)

// report is what the database and the provider contain at the end.
type report struct {
	counts
	keys             bool
	orders, messages int
	once, twice      int // charged orders
	refused, dead    int // dead letters: rejected by the handler, and all
	rows, receipts   int // in the database, and for how many orders
}

func (r *report) read(ctx context.Context, db *sql.DB, ib *inbox.Inbox, p *provider) error {
	row := db.QueryRowContext(ctx, `SELECT count(*), count(DISTINCT number) FROM receipts`)
	if err := row.Scan(&r.rows, &r.receipts); err != nil {
		return err
	}

	for entry, err := range ib.Entries(ctx, inbox.Filter{State: inbox.StateDead}) {
		if err != nil {
			return err
		}

		if r.dead++; entry.Rejected {
			r.refused++
		}
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	r.counts = p.counts

	for _, c := range p.cards {
		switch {
		case c.charges == 1:
			r.once++
		case c.charges > 1:
			r.twice++
		}
	}

	return nil
}

// ok reports whether each order was charged or refused, and nothing was done twice that the inbox or an idempotency key
// should protect.
func (r *report) ok() bool {
	charged := r.once + r.twice

	return r.orders > 0 && charged+r.refused == r.orders && r.dead == r.refused &&
		r.rows == charged && r.receipts == charged && (r.twice == 0 || !r.keys)
}

func (r *report) print(w io.Writer) {
	for _, row := range []struct {
		name   string
		number int
		remark string
	}{
		{"orders", r.orders, fmt.Sprintf("in %d messages, because each was delivered twice", r.messages)},
		{"- charged once", r.once, "by the provider"},
		{"- charged twice", r.twice, "or more often"},
		{"- refused", r.refused, "dead letters: expired cards, and a broken message"},
		{"rows", r.rows, "written in InTx, one for each charged order"},
		{"calls", r.calls, "to charge a card"},
		{"- charges", r.charges, fmt.Sprintf("of which %d timed out for the worker", r.timeouts)},
		{"- after timeout", r.afterTimeout, "repeated; the provider knew the key and charged nothing"},
		{"- after kill", r.afterKill, "the same, for calls of the killed worker"},
		{"- status 402", r.declined, "the card has expired: Reject"},
		{"- status 429", r.busy, "too many requests: RetryAfter"},
		{"- status 503", r.failed, "try again later: an ordinary error"},
		{"no receipt", r.failedReceipts, "at first; the retry got the charge's result from Once"},
	} {
		fmt.Fprintf(w, "  %-15s %3d  %s\n", row.name, row.number, row.remark)
	}

	fmt.Fprintln(w)

	switch {
	case !r.ok():
		fmt.Fprintln(w, "BROKEN: each order must be refused, or charged and have a row; with keys, once.")
	case r.keys:
		fmt.Fprintln(w, "Each customer paid once. The provider recognised repeated calls by their key,\n"+
			"which is derived from the event.")
	default:
		fmt.Fprintf(w, "Without keys, %d customers paid twice. No inbox can prevent this: the provider is\n"+
			"not part of the database's transaction. The rows are, so each order has one.\n", r.twice)
	}
}
