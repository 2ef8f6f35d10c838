package store

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Get returns the value that a statement returns, or the zero value if the result has no row.
func Get[T any](ctx context.Context, tx *Tx, statement string, args ...any) (value T, err error) {
	err = tx.Each(ctx, func(rows *sql.Rows) error { return rows.Scan(&value) }, statement, args...)

	return value, err
}

// Rows returns the rows of a statement, each scanned into a T.
func Rows[T any](
	ctx context.Context, tx *Tx, scan func(rows *sql.Rows, row *T) error, statement string, args ...any,
) (found []T, err error) {
	err = tx.Each(ctx, func(rows *sql.Rows) error {
		var row T

		err := scan(rows, &row)
		found = append(found, row)

		return err
	}, statement, args...)

	return found, err
}

// ScanValue is the scan function of [Rows] for a single column.
func ScanValue[T any](rows *sql.Rows, value *T) error { return rows.Scan(value) }

// ByKey is like [Rows], for rows that each belong to one event.
func ByKey[T any](
	ctx context.Context, tx *Tx, scan func(rows *sql.Rows, key *identity.Key, row *T) error,
	statement string, args ...any,
) (map[identity.Key]T, error) {
	found := make(map[identity.Key]T)

	err := tx.Each(ctx, func(rows *sql.Rows) error {
		var (
			key identity.Key
			row T
		)

		err := scan(rows, &key, &row)
		found[key] = row

		return err
	}, statement, args...)

	return found, err
}

// Keys returns the keys that a statement returns. Each row has one or more keys of 16 bytes, concatenated.
func (tx *Tx) Keys(ctx context.Context, statement string, args ...any) (Keys, error) {
	found := make(Keys)

	err := tx.Each(ctx, func(rows *sql.Rows) error {
		var row []byte
		if err := rows.Scan(&row); err != nil {
			return err
		}

		return found.Add(row)
	}, statement, args...)

	return found, err
}

// Add adds the concatenated keys of a row.
func (k Keys) Add(row []byte) error {
	if len(row)%len(identity.Key{}) != 0 {
		return fmt.Errorf("%w: %d bytes", identity.ErrNotAKey, len(row))
	}

	for key := range slices.Chunk(row, len(identity.Key{})) {
		k[identity.Key(key)] = true
	}

	return nil
}

// Record runs a statement that returns an event's record: whether the event is processed, its fingerprint and its
// outputs.
func (tx *Tx) Record(ctx context.Context, statement string, args ...any) (r Record, err error) {
	err = tx.Each(ctx, func(rows *sql.Rows) error {
		r.Known = true

		return rows.Scan(&r.Processed, &r.Fingerprint, &r.Outputs)
	}, statement, args...)

	return r, err
}

// ProcessedRecords runs a statement that returns the columns key, fingerprint and outputs of processed events.
func (tx *Tx) ProcessedRecords(ctx context.Context, statement string, args ...any) (Records, error) {
	return ByKey(ctx, tx, func(rows *sql.Rows, key *identity.Key, r *Record) error {
		r.Known = true
		r.Processed = true

		return rows.Scan(key, &r.Fingerprint, &r.Outputs)
	}, statement, args...)
}

// Sightings runs a statement that returns the columns key, fingerprint, and a boolean for [Sighting].Matches.
func (tx *Tx) Sightings(ctx context.Context, statement string, args ...any) (Sightings, error) {
	return ByKey(ctx, tx, func(rows *sql.Rows, key *identity.Key, s *Sighting) error {
		return rows.Scan(key, &s.Fingerprint, &s.Matches)
	}, statement, args...)
}
