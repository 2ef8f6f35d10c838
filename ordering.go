package inbox

import (
	"github.com/watermill-inbox/inbox/internal/ordering"
	"github.com/watermill-inbox/inbox/internal/process"
	"github.com/watermill-inbox/inbox/internal/worker"
)

// awaitTurn keeps the messages of an ordering key in order when a subscriber of brokers/ has several of them in flight.
// It returns false if the message was nacked because its predecessor has failed.
func awaitTurn(w *process.Work, d *worker.Delivery, batches *process.Batches) bool {
	switch ticket := ordering.FromContext(w.Context); {
	case w.Parent != nil: // nested call: the outer handler already enforces ordering
		return true
	case batches != nil && (d != nil || ticket.BelongsTo(w.Message)): // the batches wait, so that a key's messages can share a transaction
		w.Ticket = ticket

		return true
	default: // the next message only comes after this message's ack, but the predecessor may still be in the inbox
		return ticket.AwaitTurn()
	}
}
