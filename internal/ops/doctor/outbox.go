package doctor

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// CheckOutbox reports outbox tables whose messages are no longer forwarded.
func (d Doctor) CheckOutbox(ctx context.Context) (findings []Finding, err error) {
	diagnostics, ok := d.Diagnostics.(store.OutboxDiagnostics)
	if !ok {
		return nil, nil
	}

	err = d.DB.Read(ctx, func(tx *store.Tx) (err error) {
		findings, err = diagnostics.OutboxRisks(ctx, tx)

		return err
	})

	return findings, err
}
