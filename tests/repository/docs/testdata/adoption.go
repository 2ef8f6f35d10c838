package docs

import (
	"context"
	"database/sql"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
)

var poisonQueue message.HandlerMiddleware

var retry middleware.Retry

type repository interface {
	AddCharge(ctx context.Context, orderID string) error
}

func NewRepository(*sql.DB) repository { return nil }

func NewEventBus(message.Publisher) *cqrs.EventBus { return nil }

type orderCharged struct{ OrderID string }

type billingHandler struct {
	repo repository
	bus  *cqrs.EventBus
}
