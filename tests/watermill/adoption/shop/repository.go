package main

import (
	"context"
	"database/sql"
)

// Repository keeps the books. Message handlers and HTTP handlers share it.
type Repository struct{ db *sql.DB }

// NewRepository returns a repository on db.
func NewRepository(db *sql.DB) *Repository { return &Repository{db} }

// Book adds an entry and updates the balance, in a transaction of its own.
func (r *Repository) Book(ctx context.Context, reference string, cents int) error {
	tx, err := r.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()

	if _, err := tx.ExecContext(ctx, `INSERT INTO entries VALUES ($1, $2)`, reference, cents); err != nil {
		return err
	}

	if _, err := tx.ExecContext(ctx, `UPDATE balance SET cents = cents + $1`, cents); err != nil {
		return err
	}

	return tx.Commit()
}

// AddReceipt records a receipt.
func (r *Repository) AddReceipt(ctx context.Context, reference string) error {
	_, err := r.db.ExecContext(ctx, `INSERT INTO receipts VALUES ($1)`, reference)

	return err
}
