package datalayers

import (
	"context"

	"example.com/datalayers/billing"
	"github.com/ThreeDotsLabs/watermill/message"
)

// ChargeWithSqlc takes billing.New(ib.DB()).
func ChargeWithSqlc(queries *billing.Queries) message.NoPublishHandlerFunc {
	return onOrder(func(ctx context.Context, o order) error {
		return queries.CreateCharge(ctx, billing.CreateChargeParams{OrderID: o.OrderID, Cents: o.AmountCents})
	})
}
