package datalayers

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jmoiron/sqlx"
)

// ChargeWithSqlx takes a database whose field DB is ib.DB().
func ChargeWithSqlx(db *sqlx.DB) message.NoPublishHandlerFunc {
	return onOrder(func(ctx context.Context, o order) error {
		_, err := db.NamedExecContext(ctx, `INSERT INTO charges (order_id, cents) VALUES (:orderid, :amountcents)`, o)

		return err
	})
}
