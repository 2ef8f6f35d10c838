package store

import "context"

// OrderingKeyStep names the step whose result is the printable ordering key that an event has blocked as a dead letter. The tab
// keeps the name apart from the printable names of handlers' steps.
const OrderingKeyStep = "\tordering key"

func (tx *Tx) keepBlockedName(ctx context.Context, c Completion) error {
	if c.BlockedName == "" {
		return nil
	}

	return tx.db.Ledger.KeepStep(ctx, tx, c.Key, OrderingKeyStep, []byte(c.BlockedName))
}
