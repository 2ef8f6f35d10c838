package main

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"

	"github.com/watermill-inbox/inbox"
)

// An order takes one product from each shelf. All orders lock the shelves in the same sequence, so they wait for each other, but
// cannot deadlock on a pool.
const (
	shelves          = 3
	productsPerShelf = 20
)

const (
	selectAccount = `SELECT amount FROM bench.balances WHERE id = $1`
	selectPrice   = `SELECT price FROM bench.products WHERE id = $1`
	lockProduct   = `SELECT sold FROM bench.products WHERE id = $1 FOR UPDATE`
	updateProduct = `UPDATE bench.products SET sold = $1 WHERE id = $2`
	insertItem    = `INSERT INTO bench.items (order_id, product) VALUES ($1, $2)`
	updateAccount = `UPDATE bench.balances SET amount = amount - $1 WHERE id = $2`
	insertTotal   = `INSERT INTO bench.charges (order_id, amount) VALUES ($1, $2)`
)

var numberedPlaceholder = regexp.MustCompile(`\$\d`)

func inDialect(dialect inbox.Dialect, query string) string {
	if dialect == inbox.MySQL {
		return numberedPlaceholder.ReplaceAllString(query, "?")
	}

	return query
}

func createWarehouse(ctx context.Context, db *sql.DB) error {
	if _, err := newHandlers(ctx, db); err != nil { // creates the schema
		return err
	}

	if err := createBalances(ctx, db); err != nil {
		return err
	}

	return execAll(ctx, db,
		`CREATE TABLE bench.products (id integer PRIMARY KEY, price integer NOT NULL, sold integer NOT NULL)`,
		`CREATE TABLE bench.items (order_id varchar(36), product integer, PRIMARY KEY (order_id, product))`)
}

// resetWarehouse avoids TRUNCATE, after which the server would plan the prepared statements again.
func resetWarehouse(ctx context.Context, db *sql.DB) error {
	rows := make([]string, shelves*productsPerShelf)
	for id := range rows {
		rows[id] = fmt.Sprintf("(%d, 100, 0)", id)
	}

	return execAll(ctx, db, `DELETE FROM bench.items`, `DELETE FROM bench.charges`, `DELETE FROM bench.products`,
		`INSERT INTO bench.products VALUES `+strings.Join(rows, ","))
}

// warehouse is the repository that handlers and web requests share in the group contention.
type warehouse struct {
	db       *sql.DB
	texts    map[string]string    // in the database's dialect
	prepared map[string]*sql.Stmt // empty if statements are sent as text
}

func newWarehouse(ctx context.Context, db *sql.DB, dialect inbox.Dialect, prepare bool) (w warehouse, err error) {
	w = warehouse{db: db, texts: make(map[string]string), prepared: make(map[string]*sql.Stmt)}

	for _, query := range []string{selectAccount, selectPrice, lockProduct, updateProduct, insertItem, updateAccount, insertTotal} {
		w.texts[query] = inDialect(dialect, query)

		if !prepare {
			continue
		}

		w.prepared[query], err = db.PrepareContext(ctx, w.texts[query]) //nolint:sqlclosecheck // closed with the pool
		if err != nil {
			return w, err
		}
	}

	return w, nil
}

// placeOrder runs 15 statements in one transaction.
func (w warehouse) placeOrder(ctx context.Context, id string) error {
	tx, err := w.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // does nothing after the commit

	account, total := rand.IntN(accounts), 0

	if err := w.queryRow(ctx, tx, selectAccount, account).Scan(new(int)); err != nil {
		return err
	}

	for shelf := range shelves {
		price, err := w.sell(ctx, tx, id, shelf*productsPerShelf+rand.IntN(productsPerShelf))
		if err != nil {
			return err
		}

		total += price
	}

	if err := w.exec(ctx, tx, updateAccount, total, account); err != nil {
		return err
	}

	if err := w.exec(ctx, tx, insertTotal, id, total); err != nil {
		return err
	}

	return tx.Commit()
}

func (w warehouse) sell(ctx context.Context, tx *sql.Tx, id string, product int) (price int, err error) {
	if err := w.queryRow(ctx, tx, selectPrice, product).Scan(&price); err != nil {
		return 0, err
	}

	var sold int
	if err := w.queryRow(ctx, tx, lockProduct, product).Scan(&sold); err != nil {
		return 0, err
	}

	if err := w.exec(ctx, tx, updateProduct, sold+1, product); err != nil {
		return 0, err
	}

	return price, w.exec(ctx, tx, insertItem, id, product)
}

// checkSales fails if an order or an update was lost or doubled.
func (w warehouse) checkSales(ctx context.Context, orders int64) error {
	var sold int64
	if err := w.db.QueryRowContext(ctx, `SELECT sum(sold) FROM bench.products`).Scan(&sold); err != nil {
		return err
	}

	if sold != orders*shelves {
		return fmt.Errorf("%d orders sold %d products, want %d", orders, sold, orders*shelves)
	}

	return nil
}

func (w warehouse) queryRow(ctx context.Context, tx *sql.Tx, query string, args ...any) *sql.Row {
	if stmt := w.prepared[query]; stmt != nil {
		return tx.StmtContext(ctx, stmt).QueryRowContext(ctx, args...) //nolint:sqlclosecheck // closed with the transaction
	}

	return tx.QueryRowContext(ctx, w.texts[query], args...)
}

func (w warehouse) exec(ctx context.Context, tx *sql.Tx, query string, args ...any) (err error) {
	if stmt := w.prepared[query]; stmt != nil {
		_, err = tx.StmtContext(ctx, stmt).ExecContext(ctx, args...) //nolint:sqlclosecheck // closed with the transaction
	} else {
		_, err = tx.ExecContext(ctx, w.texts[query], args...)
	}

	return err
}
