package datalayers

import (
	"context"
	"errors"
	"testing"

	"example.com/datalayers/ent"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
)

func withEnt(db database, use func(ctx context.Context, client *ent.Client) error) message.NoPublishHandlerFunc {
	client := openEnt(db)

	return func(msg *message.Message) error { return use(msg.Context(), client) }
}

// TestEntsOwnTransactionsArePartOfTheInboxs does what ent opens a transaction for.
//
// Reports: https://github.com/ent/ent/issues/3728, https://github.com/ent/ent/issues/4295.
func TestEntsOwnTransactionsArePartOfTheInboxs(t *testing.T) {
	t.Parallel()

	for name, test := range map[string]struct {
		write func(ctx context.Context, client *ent.Client) error
		want  string // a condition that one charge meets afterwards
	}{
		"an update by id": {
			func(ctx context.Context, client *ent.Client) error {
				_, err := client.Charge.UpdateOneID(1).SetCents(5).Save(ctx)

				return err
			},
			`id = 1 AND cents = 5`,
		},
		"an update of many, with an edge": {
			func(ctx context.Context, client *ent.Client) error {
				refund, err := client.Refund.Create().SetCents(7).Save(ctx)
				if err != nil {
					return err
				}

				return client.Charge.Update().SetCents(6).AddRefunds(refund).Exec(ctx)
			},
			`cents = 6 AND id IN (SELECT charge_id FROM refunds)`,
		},
		"a create with an edge": {
			func(ctx context.Context, client *ent.Client) error {
				refund, err := client.Refund.Create().SetCents(7).Save(ctx)
				if err != nil {
					return err
				}

				return client.Charge.Create().SetOrderID("new").SetCents(995).AddRefunds(refund).Exec(ctx)
			},
			`order_id = 'new' AND id IN (SELECT charge_id FROM refunds WHERE cents = 7)`,
		},
		"a create of many": {
			func(ctx context.Context, client *ent.Client) error {
				refund, err := client.Refund.Create().SetCents(7).Save(ctx)
				if err != nil {
					return err
				}

				return client.Charge.CreateBulk(client.Charge.Create().SetOrderID("new").SetCents(995).AddRefunds(refund)).Exec(ctx)
			},
			`order_id = 'new' AND id IN (SELECT charge_id FROM refunds WHERE cents = 7)`,
		},
		"a transaction of the client": {
			func(ctx context.Context, client *ent.Client) error {
				tx, err := client.Tx(ctx)
				if err != nil {
					return err
				}

				if err := tx.Charge.UpdateOneID(1).SetCents(5).Exec(ctx); err != nil {
					return errors.Join(err, tx.Rollback())
				}

				return tx.Commit()
			},
			`id = 1 AND cents = 5`,
		},
		"a transaction with options, and a deferred rollback": {
			func(ctx context.Context, client *ent.Client) error {
				tx, err := client.BeginTx(ctx, nil)
				if err != nil {
					return err
				}
				defer tx.Rollback() //nolint:errcheck // which does nothing after the commit

				if err := tx.Charge.UpdateOneID(1).SetCents(5).Exec(ctx); err != nil {
					return err
				}

				return tx.Commit()
			},
			`id = 1 AND cents = 5`,
		},
	} {
		onEachEngine(t, name, func(t *testing.T, db database) {
			db.Exec(t, `INSERT INTO charges (order_id, cents) VALUES ('old', 1)`)
			inboxtest.RequireOnce(t, db.Env, withEnt(db, test.write), newOrder(), inboxtest.Count(t, `SELECT count(*) FROM charges WHERE `+test.want))
		})
	}
}

func TestWriteOfEntThatFailsLeavesNothingAndTheHandlerGoesOn(t *testing.T) {
	t.Parallel()

	db := newDatabase(t, inbox.SQLite)
	_, err := inboxtest.Deliver(t, db.Env, withEnt(db, func(ctx context.Context, client *ent.Client) error {
		// ent inserts the charge before it sees that there is no such refund.
		if err := client.Charge.Create().SetOrderID("half").SetCents(1).AddRefundIDs(404).Exec(ctx); err == nil {
			t.Error("the refund does not exist, but there is no error")
		}

		return client.Charge.Create().SetOrderID("whole").SetCents(1).Exec(ctx)
	}), newOrder())
	if err != nil {
		t.Fatal(err)
	}

	for order, want := range map[string]int{"half": 0, "whole": 1} {
		if n := inboxtest.Count(t, `SELECT count(*) FROM charges WHERE order_id = '`+order+`'`)(db.DB); n != want {
			t.Errorf("%d charges of order %s, want %d", n, order, want)
		}
	}
}
