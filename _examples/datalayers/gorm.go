package datalayers

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"
	"gorm.io/gorm"
)

type gormCharge struct {
	ID      int64
	OrderID string
	Cents   int64
}

// TableName tells GORM the name of the table.
func (gormCharge) TableName() string { return "charges" }

// ChargeWithGORM takes a database whose dialector has Conn: ib.DB(). Without WithContext, a query cannot join.
func ChargeWithGORM(db *gorm.DB) message.NoPublishHandlerFunc {
	return onOrder(func(ctx context.Context, o order) error {
		return db.WithContext(ctx).Create(&gormCharge{OrderID: o.OrderID, Cents: o.AmountCents}).Error
	})
}
