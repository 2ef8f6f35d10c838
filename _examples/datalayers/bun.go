package datalayers

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/uptrace/bun"
)

type bunCharge struct {
	bun.BaseModel `bun:"table:charges"`

	OrderID string
	Cents   int64
}

// ChargeWithBun takes bun.NewDB(ib.DB(), dialect). RunInTx becomes a savepoint.
func ChargeWithBun(db *bun.DB) message.NoPublishHandlerFunc {
	return onOrder(func(ctx context.Context, o order) error {
		return db.RunInTx(ctx, nil, func(ctx context.Context, tx bun.Tx) error {
			_, err := tx.NewInsert().Model(&bunCharge{OrderID: o.OrderID, Cents: o.AmountCents}).Exec(ctx)

			return err
		})
	})
}
