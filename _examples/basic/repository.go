package main

import (
	"context"
	"database/sql"
)

// Repository keeps the books. It knows nothing of the inbox, so HTTP handlers can share it.
type Repository struct{ db *sql.DB }

// NewRepository returns a repository on db.
func NewRepository(db *sql.DB) *Repository { return &Repository{db} }

// Book adds an entry and updates the account's balance. In a message handler, its transaction is a savepoint.
func (r *Repository) Book(ctx context.Context, p *payment) error {
	tx, err := r.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()

	const insert = `INSERT INTO entries (account, reference, cents) VALUES ($1, $2, $3)`
	if _, err := tx.ExecContext(ctx, insert, p.Account, p.Reference, p.Cents); err != nil {
		return err
	}

	const add = `INSERT INTO balances AS b VALUES ($1, $2) ON CONFLICT (account) DO UPDATE SET cents = b.cents + $2`
	if _, err := tx.ExecContext(ctx, add, p.Account, p.Cents); err != nil {
		return err
	}

	return tx.Commit()
}

// Audit records that a payment is complete.
func (r *Repository) Audit(ctx context.Context, p *payment) error {
	_, err := r.db.ExecContext(ctx, `INSERT INTO audit (account, reference, cents) VALUES ($1, $2, $3)`,
		p.Account, p.Reference, p.Cents)

	return err
}

// AddReceipt records a receipt with the amount of its entry, or with 0 if there is no entry.
func (r *Repository) AddReceipt(ctx context.Context, account, reference string) error {
	_, err := r.db.ExecContext(ctx, `INSERT INTO receipts (account, reference, cents)
		SELECT $1, $2, COALESCE(max(cents), 0) FROM entries WHERE reference = $2`, account, reference)

	return err
}
