package datalayers

import (
	"context"
	"database/sql"

	"github.com/ThreeDotsLabs/watermill/message"
)

// ChargeWithSQL takes ib.DB().
func ChargeWithSQL(db *sql.DB) message.NoPublishHandlerFunc {
	return onOrder(func(ctx context.Context, o order) error {
		_, err := db.ExecContext(ctx, `INSERT INTO charges (order_id, cents) VALUES (?, ?)`, o.OrderID, o.AmountCents)

		return err
	})
}
