package datalayers

import (
	"context"
	"database/sql"

	"example.com/datalayers/pgbilling"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
)

// ChargeWithPgxPool takes queries on the pool that pgxinbox.New returns. sqlc generates them with sql_package: pgx/v5.
func ChargeWithPgxPool(queries *pgbilling.Queries) message.NoPublishHandlerFunc {
	return onOrder(func(ctx context.Context, o order) error {
		return queries.CreateCharge(ctx, pgbilling.CreateChargeParams{OrderID: o.OrderID, Cents: o.AmountCents})
	})
}

// ChargeWithPgx uses the transaction directly.
func ChargeWithPgx(msg *message.Message) error {
	o, err := decode(msg)
	if err != nil {
		return err
	}

	tx, ok := pgxinbox.TxFromContext(msg.Context())
	if !ok {
		return errNoInbox
	}

	return pgbilling.New(tx).CreateCharge(msg.Context(), pgbilling.CreateChargeParams{OrderID: o.OrderID, Cents: o.AmountCents})
}

// ChargeManyWithPgx charges for all orders of a transaction with one COPY, if the inbox has WithBatching.
var ChargeManyWithPgx = inbox.Batch(func(ctx context.Context, _ *sql.Tx, msgs []*message.Message) error {
	charges := make([]pgbilling.CreateChargesParams, len(msgs))

	for i, msg := range msgs {
		o, err := decode(msg)
		if err != nil {
			return err
		}

		charges[i] = pgbilling.CreateChargesParams{OrderID: o.OrderID, Cents: o.AmountCents}
	}

	tx, ok := pgxinbox.TxFromContext(ctx)
	if !ok {
		return errNoInbox
	}

	_, err := pgbilling.New(tx).CreateCharges(ctx, charges)

	return err
})
