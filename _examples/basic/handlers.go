package main

import (
	"context"
	"encoding/json"

	"github.com/ThreeDotsLabs/watermill/message"
)

type payment struct {
	Account   string
	Reference string
	Cents     int
}

type (
	booked       payment
	issueReceipt payment
)

type handlers struct {
	repo  *Repository
	buses Buses
}

// charge passes ctx to every call, so its writes share the inbox's transaction, and its messages follow the commit.
func (h handlers) charge(ctx context.Context, p *payment) error {
	if err := h.repo.Book(ctx, p); err != nil {
		return err
	}

	if err := h.buses.commands.Send(ctx, issueReceipt(*p)); err != nil {
		return err
	}

	if err := h.buses.events.Publish(ctx, booked(*p)); err != nil {
		return err
	}

	return h.repo.Audit(ctx, p)
}

func (h handlers) refund(msg *message.Message) error {
	var p payment
	if err := json.Unmarshal(msg.Payload, &p); err != nil {
		return err
	}

	p.Cents = -p.Cents

	return h.charge(msg.Context(), &p)
}

func (h handlers) issueReceipt(ctx context.Context, c *issueReceipt) error {
	return h.repo.AddReceipt(ctx, c.Account, c.Reference)
}
