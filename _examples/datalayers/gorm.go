package datalayers

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"
	"gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/watermill-inbox/inbox"
)

type gormCharge struct {
	ID      int64
	OrderID string
	Cents   int64
}

// TableName tells GORM the name of the table.
func (gormCharge) TableName() string { return "charges" }

// JoinGORM opens orm again on the inbox, whose pool must be orm.DB(). The pool and the dialector keep their settings.
// config must be a new value, because orm.Config keeps the statements that were prepared on the pool.
func JoinGORM(orm *gorm.DB, ib *inbox.Inbox, config *gorm.Config) (*gorm.DB, error) {
	switch dialector := orm.Dialector.(type) {
	case *postgres.Dialector:
		dialector.Conn = ib.DB()
	case *mysql.Dialector:
		dialector.Conn = ib.DB()
	default:
		return nil, fmt.Errorf("add a case for %T", dialector)
	}

	return gorm.Open(orm.Dialector, config)
}

// ChargeWithGORM takes the result of JoinGORM. Without WithContext, a query cannot join.
func ChargeWithGORM(db *gorm.DB) message.NoPublishHandlerFunc {
	return onOrder(func(ctx context.Context, o order) error {
		return db.WithContext(ctx).Create(&gormCharge{OrderID: o.OrderID, Cents: o.AmountCents}).Error
	})
}
