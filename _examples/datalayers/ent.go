package datalayers

import (
	"context"

	"example.com/datalayers/ent"
	"github.com/ThreeDotsLabs/watermill/message"
)

// ChargeWithEnt takes a client with the driver entsql.OpenDB(dialect, ib.DB()).
func ChargeWithEnt(client *ent.Client) message.NoPublishHandlerFunc {
	return onOrder(func(ctx context.Context, o order) error {
		return client.Charge.Create().SetOrderID(o.OrderID).SetCents(o.AmountCents).Exec(ctx)
	})
}
