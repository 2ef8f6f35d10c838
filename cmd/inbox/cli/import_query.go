package cli

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// queryIDs runs the SQL of inbox import --query, and calls add with the id in each row. It asks for a read-only
// transaction, and always rolls that transaction back.
func queryIDs(ctx context.Context, db *sql.DB, query string, add func(id string) error) error {
	tx, err := db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
	if err != nil {
		return err
	}

	defer func() { _ = tx.Rollback() }()

	rows, err := tx.QueryContext(ctx, query)
	if err != nil {
		return fmt.Errorf("--query: %w", err)
	}
	defer rows.Close()

	columns, err := rows.ColumnTypes()
	if err != nil {
		return fmt.Errorf("--query: %w", err)
	} else if len(columns) != 1 {
		return usage("--query returns %d columns instead of one", len(columns))
	}

	// The spaces that fill a char(n) are not part of its value. In other types they are.
	padded := slices.Contains([]string{"BPCHAR", "CHAR"}, columns[0].DatabaseTypeName())

	for n := 1; rows.Next(); n++ {
		id, err := scanID(rows)
		if padded {
			id = strings.TrimRight(id, " ")
		}

		if err == nil {
			err = add(id)
		}

		if err != nil {
			return usage("--query: row %d: %w", n, err)
		}
	}

	return rows.Err()
}

func scanID(rows *sql.Rows) (string, error) {
	var value any
	if err := rows.Scan(&value); err != nil {
		return "", err
	}

	switch value := value.(type) {
	case nil:
		return "", errors.New("NULL is not an id")
	case string:
		return value, nil
	case []byte:
		return string(value), nil
	case int64, uint64:
		return fmt.Sprint(value), nil
	default:
		return "", fmt.Errorf("a %T has no exact spelling: cast the column to text", value)
	}
}
