package mysql_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/go-sql-driver/mysql"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Under Inbox.DB, the inbox turns autocommit off only when the transaction may end unnoticed.

// newJoined returns an inbox whose DB is closed after the test.
func newJoined(t *testing.T, db *testdb.DB, opts ...inbox.Option) *inbox.Inbox {
	t.Helper()

	ib := db.New(t, append(opts, fixture.Consumer("billing"))...)
	t.Cleanup(func() { require.OK(t, ib.DB().Close()) })

	return ib
}

// fixedLevel saves the call in which the inbox would find that a handler needs SERIALIZABLE.
var fixedLevel = inbox.WithTxOptions(&sql.TxOptions{Isolation: sql.LevelSerializable})

func insertEffect(id string) string { return "INSERT INTO effects (event) VALUES ('" + id + "')" }

func TestPlainStatementsNeedNoGuard(t *testing.T) {
	t.Parallel()

	db := open(t)
	db.SetMaxOpenConns(1)
	ib := newJoined(t, db)
	handler := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		require.OK(t, ib.DB().QueryRowContext(msg.Context(), "SELECT COUNT(*) FROM effects").Scan(new(int)))

		return nil, runIn(msg.Context(), ib.DB())(insertEffect(msg.UUID))
	})
	statements := func() int { return sumStatus(t, db, "SHOW SESSION STATUS LIKE 'Questions'") }

	deliver(t, handler, "warm")

	before := statements()

	deliver(t, handler, "e1")
	require.Equal(t, "BEGIN, the claim, SELECT, INSERT, COMMIT and SHOW", statements()-before, 6)
	db.RequireOnce(t, "warm", "e1")
}

func TestRollbackUnderInboxDB(t *testing.T) {
	t.Parallel()

	const ignoreErrors = "DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END; "

	for name, c := range map[string]struct {
		statement string // rolls the transaction back
		deadlocks bool
	}{
		"ignored deadlock":         {updateAccounts + "id = 2", true},
		"UPDATE IGNORE":            {"UPDATE IGNORE accounts SET n = n + 1 WHERE id = 2", true},
		"procedure with a handler": {"CALL careless_procedure()", true},
		"function with a handler":  {"SELECT careless_function()", true},
		"ROLLBACK":                 {"ROLLBACK", false},
		"ROLLBACK AND CHAIN":       {"ROLLBACK AND CHAIN", false},
		"several statements":       {"SELECT 1; ROLLBACK; " + insertEffect("e1"), false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			db := openWithAccounts(t)
			db.Exec(t, "CREATE PROCEDURE careless_procedure() BEGIN "+ignoreErrors+updateAccounts+"id = 2; "+insertEffect("e1")+"; END")
			db.Exec(t, "CREATE FUNCTION careless_function() RETURNS integer DETERMINISTIC BEGIN "+ignoreErrors+updateAccounts+"id = 2; "+
				insertEffect("e1")+"; RETURN 1; END")

			ib, calls := newJoined(t, db, fixedLevel), 0

			deliver(t, ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				run := runIn(msg.Context(), ib.DB())

				switch calls++; {
				case calls > 2:
					return nil, run(insertEffect(msg.UUID))
				case c.deadlocks:
					_ = loseDeadlockIn(t, db, run, c.statement)
				default:
					require.OK(t, run(c.statement))
				}

				if calls == 1 {
					_ = run(insertEffect(msg.UUID))
				} else {
					_ = write(db, msg) // asks for the transaction only after its end
				}

				return nil, nil
			}), "e1")

			require.Equal(t, "calls", calls, 3)
			db.RequireOnce(t, "e1")
		})
	}
}

func TestHandlerContinuesAfterAHarmlessErrorUnderInboxDB(t *testing.T) {
	t.Parallel()

	db := openWithAccounts(t)
	db.SetMaxOpenConns(1)
	ib := newJoined(t, db)

	failures := deliver(t, ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		run := runIn(msg.Context(), ib.DB())
		require.ErrorNames(t, run("INSERT INTO accounts VALUES (1, 0)"), "1062")

		return nil, run(insertEffect(msg.UUID))
	}), "e1")

	require.Equal(t, "failures", failures, 0)
	require.Equal(t, "autocommit", db.Int(t, "SELECT @@autocommit"), 1)
	db.RequireOnce(t, "e1")
}

func TestConnectionIsLostBeforeTheGuardEngages(t *testing.T) {
	t.Parallel()

	db := open(t)
	ib, calls := newJoined(t, db), 0

	deliver(t, ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		if calls++; calls > 1 {
			return nil, runIn(msg.Context(), ib.DB())(insertEffect(msg.UUID))
		}

		var connection int

		require.OK(t, ib.DB().QueryRowContext(msg.Context(), "SELECT CONNECTION_ID()").Scan(&connection))
		db.Exec(t, fmt.Sprint("KILL ", connection))

		err := inbox.Raw(msg.Context(), func(any) error {
			t.Error("Raw has passed an unguarded connection on")

			return nil
		})
		require.Equal(t, "Raw has failed", err != nil, true)

		require.ErrorIs(t, write(db, msg), sql.ErrTxDone)

		return nil, nil
	}), "e1")

	require.Equal(t, "calls", calls, 2)
	db.RequireOnce(t, "e1")
}

func TestTransactionIsRequestedWhileRowsAreOpen(t *testing.T) {
	t.Parallel()

	db := openWithAccounts(t)
	ib, read := newJoined(t, db, fixedLevel), 0

	failures := deliver(t, ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		rows, err := ib.DB().QueryContext(msg.Context(), "SELECT id FROM accounts")
		require.OK(t, err)
		defer rows.Close()

		for ; rows.Next(); read++ {
			_, ok := inbox.TxFromContext(msg.Context())
			require.Equal(t, "has a transaction", ok, true)
		}

		require.OK(t, rows.Err())

		return nil, write(db, msg)
	}), "e1")

	require.Equal(t, "failures", failures, 0)
	require.Equal(t, "rows", read, 200)
	db.RequireOnce(t, "e1")
}

// curiousConnector wraps the driver's connections in a hook that asks for the transaction, as a tracer may.
type curiousConnector struct {
	driver.Connector

	sawTx atomic.Bool
}

type curiousConn struct {
	driver.Conn

	sawTx *atomic.Bool
}

func (c *curiousConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)

	return curiousConn{conn, &c.sawTx}, err
}

func (c curiousConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if _, ok := inbox.TxFromContext(ctx); ok {
		c.sawTx.Store(true)
	}

	return c.Conn.(driver.ExecerContext).ExecContext(ctx, query, args)
}

func TestWrapperAsksForTheTransactionDuringAStatement(t *testing.T) {
	t.Parallel()

	db := open(t)
	db.New(t) // creates the tables

	inner, err := mysql.MySQLDriver{}.OpenConnector(db.DSN)
	require.OK(t, err)

	connector := &curiousConnector{Connector: inner}
	pool := sql.OpenDB(connector)
	defer pool.Close()

	ib, err := inbox.New(pool, inbox.MySQL, fixture.Consumer("billing"))
	require.OK(t, err)
	defer ib.DB().Close()

	failures := running.Go(func() int {
		return deliver(t, ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			return nil, runIn(msg.Context(), ib.DB())(insertEffect(msg.UUID))
		}), "e1")
	})

	require.Equal(t, "failures", require.Await(t, "the handler", failures), 0)
	require.Equal(t, "the hook has seen the transaction", connector.sawTx.Load(), true)
	db.RequireOnce(t, "e1")
}

// The guard of a batch is a savepoint, which must not lie inside a savepoint of a handler.
func TestGuardEngagesInTheMiddleOfABatch(t *testing.T) {
	t.Parallel()

	var (
		db      = open(t)
		logger  = watermill.NewCaptureLogger()
		ids     []string
		inBatch atomic.Bool // the previous handler was not the last of its transaction
		engaged atomic.Bool
	)

	db.SetMaxOpenConns(1)

	require.Eventually(t, "a batch's last handler uses InTx", func() bool {
		ib := newJoined(t, db, inbox.WithBatching(10), inbox.WithLogger(logger)) // a new inbox batches however slow the machine is
		round := running.Numbered(fmt.Sprint(len(ids), "-%d"), 30)
		ids = append(ids, round...)

		failures := deliver(t, ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			var claims, effects int

			// With a plain read beside InTx, the handler would leave the batches.
			require.OK(t, ib.DB().QueryRowContext(msg.Context(), "SELECT (SELECT COUNT(*) FROM inbox), COUNT(*) FROM effects FOR UPDATE").Scan(&claims, &effects))

			if isLast := claims == effects+1; !inBatch.Swap(!isLast) || !isLast {
				return nil, runIn(msg.Context(), ib.DB())(insertEffect(msg.UUID))
			}

			engaged.Store(true)

			return nil, inbox.InTx(msg.Context(), func(tx *sql.Tx) error { return runIn(msg.Context(), tx)(insertEffect(msg.UUID)) })
		}), round...)
		require.Equal(t, "failures", failures, 0)

		return engaged.Load()
	})
	require.Equal(t, "a batch has lost its guard", strings.Contains(fmt.Sprint(logger.Captured()), sql.ErrTxDone.Error()), false)
	db.RequireOnce(t, ids...)
}
