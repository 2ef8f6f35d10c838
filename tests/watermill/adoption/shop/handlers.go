package main

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/ThreeDotsLabs/watermill/message"
)

type payment struct {
	Reference string
	Cents     int
}

type handlers struct{ repo *Repository }

func (h handlers) charge(ctx context.Context, p *payment) error {
	if err := h.repo.Book(ctx, p.Reference, p.Cents); err != nil {
		return err
	}

	return h.repo.AddReceipt(ctx, p.Reference)
}

func (h handlers) refund(msg *message.Message) error {
	var p payment
	if err := json.Unmarshal(msg.Payload, &p); err != nil {
		return err
	}

	return h.charge(msg.Context(), &payment{p.Reference, -p.Cents})
}

// ServeHTTP books a manual correction.
func (h handlers) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var p payment
	if err := json.NewDecoder(r.Body).Decode(&p); err != nil {
		http.Error(w, "invalid payment", http.StatusBadRequest)
	} else if err := h.repo.Book(r.Context(), p.Reference, p.Cents); err != nil {
		http.Error(w, "booking failed", http.StatusInternalServerError)
	}
}
