package ordinary_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var (
	postgres     = []testdb.Engine{testdb.PQ, testdb.PGX}
	mysql        = []testdb.Engine{testdb.MySQL}
	serializable = &sql.TxOptions{Isolation: sql.LevelSerializable}
)

const (
	balance   = "SELECT balance FROM {accounts} WHERE id = 1"
	movements = "SELECT count(*) FROM {movements}"
	book      = "INSERT INTO {movements} VALUES (1, $1)"
)

var patterns = []pattern{
	{name: "a counter", engines: testdb.All, handle: countUp, result: balance, want: 100 + events},
	{name: "optimistic locking", engines: testdb.All, handle: lockOptimistically, serializesWithCheck: true, result: balance, want: 100 + events},
	{name: "get or create", engines: testdb.All, handle: getOrCreate, result: "SELECT sum(amount) FROM {movements}", want: 7 * events},
	{name: "insert or ignore, then read", engines: testdb.All, handle: insertOrIgnore, result: "SELECT sum(amount) FROM {movements}", want: 7 * events},
	{name: "a row lock", engines: testdb.Servers, handle: incrementUnderRowLock, result: balance, want: 100 + events},
	{name: "a mutex between a handler's goroutines", engines: testdb.All, handle: shareMutex, result: movements, want: 3 * events},
	{
		name: "no overdraft", engines: testdb.Servers, handle: withdrawAfterRead, result: "SELECT 100 + sum(amount) FROM {movements}", want: 10,
		options: maySerialize(),
	},
	{name: "no overdraft without an earlier read", engines: testdb.Servers, handle: withdraw, result: "SELECT 100 + sum(amount) FROM {movements}", want: 10},
	{name: "a bonus under a gap lock", engines: mysql, handle: payBonus, result: movements, want: 1, options: maySerialize()},
	{
		name: "a serializable retry loop", engines: testdb.Servers, handle: retrySerializable, result: balance, want: 100 + events,
		options: []inbox.Option{inbox.WithConsumerTxOptions("billing", serializable)},
	},
	{
		name: "a loop that retries every error", engines: testdb.Servers, handle: retryEverything, result: balance, want: 100 + events,
		options: []inbox.Option{inbox.WithConsumerTxOptions("billing", serializable)},
	},
	{name: "a session lock inside a transaction", engines: mysql, handle: readUnderLockInTx, result: movements, want: events, serializesWithCheck: true},
	{name: "a read between an error and its rollback", engines: postgres, handle: readBeforeRollback, result: "SELECT sum(amount) FROM {movements}", want: 100 * events},
	{name: "an unlock without the context", engines: testdb.Servers, handle: readUnderSessionLock, result: movements, want: events},
	{name: "a caught error under a session lock", engines: testdb.Servers, handle: failUnderSessionLock, result: movements, want: events},
	{
		name: "a write under a session lock", engines: testdb.Servers, handle: incrementUnderSessionLock, result: balance, want: 100 + events,
		serializesWithCheck: true,
	},
	{name: "a staging table that is emptied", engines: postgres, handle: stageTwice("DELETE ROWS"), result: movements, want: 2 * events},
	{name: "a staging table that is dropped", engines: postgres, handle: stageTwice("DROP"), result: movements, want: 2 * events},
}

func countUp(ctx context.Context, r *repository, _ int) error {
	return r.exec(ctx, r, "UPDATE {accounts} SET balance = balance + 1 WHERE id = 1")
}

func lockOptimistically(ctx context.Context, r *repository, _ int) error {
	for {
		var amount, version int

		if err := r.QueryRowContext(ctx, r.sql("SELECT balance, version FROM {accounts} WHERE id = 1")).Scan(&amount, &version); err != nil {
			return err
		}

		result, err := r.ExecContext(ctx, r.sql("UPDATE {accounts} SET balance = $1, version = version + 1 WHERE id = 1 AND version = $2"), amount+1, version)
		if err != nil {
			return err
		}

		if updated, err := result.RowsAffected(); updated == 1 || err != nil {
			return err
		}
	}
}

const secondBalance = "SELECT balance FROM {accounts} WHERE id = 2"

func getOrCreate(ctx context.Context, r *repository, _ int) error {
	amount, err := r.number(ctx, r, secondBalance)
	if errors.Is(err, sql.ErrNoRows) {
		_ = r.exec(ctx, r, "INSERT INTO {accounts} (id, balance) VALUES (2, 7)") // another event may have been faster
		amount, _ = r.number(ctx, r, secondBalance)
	}

	return r.exec(ctx, r, book, amount)
}

func insertOrIgnore(ctx context.Context, r *repository, _ int) error {
	insert := "INSERT INTO {accounts} (id, balance) VALUES (2, 7) ON CONFLICT DO NOTHING"
	if r.isMySQL() {
		insert = "INSERT IGNORE INTO {accounts} (id, balance) VALUES (2, 7)"
	}

	if err := cmp.Or(errorOf(r.number(ctx, r, balance)), r.exec(ctx, r, insert)); err != nil {
		return err
	}

	amount, _ := r.number(ctx, r, secondBalance)

	return r.exec(ctx, r, book, amount)
}

func increment(ctx context.Context, r *repository, q querier, lock string) error {
	amount, err := r.number(ctx, q, balance+lock)
	if err != nil {
		return err
	}

	return r.exec(ctx, q, "UPDATE {accounts} SET balance = $1 WHERE id = 1", amount+1)
}

func incrementUnderRowLock(ctx context.Context, r *repository, _ int) error {
	return r.transact(ctx, nil, func(tx *sql.Tx) error { return increment(ctx, r, tx, " FOR UPDATE") })
}

func shareMutex(ctx context.Context, r *repository, event int) error {
	var mu sync.Mutex

	return running.Concurrently(3, func(int) error {
		mu.Lock()
		defer mu.Unlock()

		return r.transact(ctx, nil, func(tx *sql.Tx) error { return r.exec(ctx, tx, book, event) })
	})
}

func withdrawAfterRead(ctx context.Context, r *repository, event int) error {
	if _, err := r.number(ctx, r, "SELECT count(*) FROM "+r.tables.Table("effects")); err != nil {
		return err
	}

	return withdraw(ctx, r, event)
}

func withdraw(ctx context.Context, r *repository, _ int) error {
	return r.transact(ctx, nil, func(tx *sql.Tx) error {
		opening, err := r.number(ctx, tx, balance+" FOR UPDATE")
		if err != nil {
			return err
		}

		moved, err := r.number(ctx, tx, "SELECT coalesce(sum(amount), 0) FROM {movements} WHERE account = 1")
		if err != nil || opening+moved < 30 {
			return err
		}

		return r.exec(ctx, tx, book, -30)
	})
}

// payBonus reads twice first, which alone would be cured by READ COMMITTED.
func payBonus(ctx context.Context, r *repository, _ int) error {
	return cmp.Or(errorOf(r.number(ctx, r, balance)), errorOf(r.number(ctx, r, balance)), r.transact(ctx, nil, func(tx *sql.Tx) error {
		paid, err := r.number(ctx, tx, "SELECT count(*) FROM {movements} WHERE account = 1 FOR UPDATE")
		if err != nil || paid > 0 {
			return err
		}

		return r.exec(ctx, tx, book, 50)
	}))
}

func retrySerializable(ctx context.Context, r *repository, _ int) error {
	for {
		err := r.transact(ctx, serializable, func(tx *sql.Tx) error { return increment(ctx, r, tx, "") })
		if !looksRetryable(err) {
			return err
		}
	}
}

func retryEverything(ctx context.Context, r *repository, _ int) error {
	for ctx.Err() == nil {
		if r.transact(ctx, serializable, func(tx *sql.Tx) error { return increment(ctx, r, tx, "") }) == nil {
			return nil
		}
	}

	return ctx.Err()
}

func looksRetryable(err error) bool {
	if err == nil {
		return false
	}

	text := strings.ToLower(err.Error())

	return errors.As(err, new(interface{ SQLState() string })) || strings.Contains(text, "deadlock") || strings.Contains(text, "40001")
}

func readBeforeRollback(ctx context.Context, r *repository, _ int) error {
	existing, err := func() (int, error) {
		tx, err := r.BeginTx(ctx, nil)
		if err != nil {
			return 0, err
		}
		defer tx.Rollback() //nolint:errcheck // as repositories do

		if err := cmp.Or(r.exec(ctx, tx, book, 1), r.exec(ctx, tx, "INSERT INTO {accounts} (id, balance) VALUES (1, 0)")); err != nil {
			return r.number(ctx, r, balance)
		}

		return 0, tx.Commit()
	}()

	return cmp.Or(err, r.exec(ctx, r, book, existing))
}

// underSessionLock unlocks with a fresh context, so that a cancelled context cannot keep the lock.
func underSessionLock(ctx context.Context, r *repository, fn func(conn *sql.Conn) error) error {
	lock, unlock := "SELECT pg_advisory_lock(hashtext('{schema}'))", "SELECT pg_advisory_unlock(hashtext('{schema}'))"
	if r.isMySQL() {
		lock, unlock = "SELECT GET_LOCK('{schema}', 100)", "SELECT RELEASE_LOCK('{schema}')"
	}

	return r.onConn(ctx, func(conn *sql.Conn) error {
		if err := r.exec(ctx, conn, lock); err != nil {
			return err
		}
		defer r.exec(context.Background(), conn, unlock) //nolint:errcheck // as repositories do

		return fn(conn)
	})
}

func readUnderSessionLock(ctx context.Context, r *repository, event int) error {
	return cmp.Or(underSessionLock(ctx, r, func(conn *sql.Conn) error { return errorOf(r.number(ctx, conn, balance)) }), r.exec(ctx, r, book, event))
}

// readUnderLockInTx makes the inbox stop the handler while it holds the lock, because its snapshot is older.
func readUnderLockInTx(ctx context.Context, r *repository, event int) error {
	return cmp.Or(errorOf(r.number(ctx, r, balance)), r.transact(ctx, nil, func(tx *sql.Tx) error {
		defer r.exec(ctx, tx, "SELECT RELEASE_LOCK('{schema}')") //nolint:errcheck // as repositories do

		return cmp.Or(r.exec(ctx, tx, "SELECT GET_LOCK('{schema}', 100)"), errorOf(r.number(ctx, tx, balance)))
	}), r.exec(ctx, r, book, event))
}

func failUnderSessionLock(ctx context.Context, r *repository, event int) error {
	_ = underSessionLock(ctx, r, func(conn *sql.Conn) error {
		return r.exec(ctx, conn, "INSERT INTO {accounts} (id, balance) VALUES (1, 0)")
	})

	return r.exec(ctx, r, book, event)
}

func incrementUnderSessionLock(ctx context.Context, r *repository, _ int) error {
	return underSessionLock(ctx, r, func(conn *sql.Conn) error { return increment(ctx, r, conn, "") })
}

func stageTwice(onCommit string) func(ctx context.Context, r *repository, event int) error {
	return func(ctx context.Context, r *repository, event int) error {
		stage := func(tx *sql.Tx) error {
			return cmp.Or(
				r.exec(ctx, tx, "CREATE TEMP TABLE IF NOT EXISTS staging (amount integer) ON COMMIT "+onCommit),
				r.exec(ctx, tx, "INSERT INTO staging VALUES ($1)", event),
				r.exec(ctx, tx, "INSERT INTO {movements} SELECT 1, amount FROM staging"),
			)
		}

		return cmp.Or(r.transact(ctx, nil, stage), r.transact(ctx, nil, stage))
	}
}
