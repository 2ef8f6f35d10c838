package ordinary_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const (
	stalls verdict = "every attempt fails"

	creditOne   = "UPDATE {accounts} SET balance = balance + 1 WHERE id = 1"
	loadBalance = "SELECT @n := balance FROM {accounts} WHERE id = 1"
	saveOneMore = "UPDATE {accounts} SET balance = @n + 1 WHERE id = 1"
)

// rival says how another session adds to the balance at the step meanwhile.
type rival int

const (
	rareRequest  rival = iota // in the first call of each event
	busyRequests              // in every call
	callback                  // in every call, and the handler fails if it is blocked
)

// checkCase is a handler that adds 1 to the balance. The verdicts are those of a consumer that has found its level.
type checkCase struct {
	name   string
	steps  []string
	rival  rival
	level  sql.IsolationLevel // the user's choice
	dsn    string
	onPool bool // the handler first reads the balance with inbox.WithoutTx

	pool, on, off verdict // on the pool with the check; under the inbox with and without the check
	warning       string  // with the check
}

var (
	loadSaveRead      = []string{begin, loadBalance, meanwhile, saveOneMore, end, anyRow, bookFive}
	readIncrement     = []string{balance, meanwhile, creditOne}
	onlyIncrement     = []string{meanwhile, creditOne}
	waitLoadSave      = []string{balance, bookFive, anyRow, meanwhile, begin, loadBalance, saveOneMore, end}
	waitLockSave      = []string{balance, bookFive, anyRow, meanwhile, begin, loadBalance + " FOR UPDATE", saveOneMore, end}
	serializableInDSN = "&tx_isolation=%27SERIALIZABLE%27"
)

var checkCases = []checkCase{
	{name: "loads and saves", steps: []string{begin, loadBalance, meanwhile, saveOneMore, end}, pool: right, on: right, off: wrong},
	{name: "loads, saves and reads", steps: loadSaveRead, pool: right, on: blocks, off: wrong, warning: "serializable-handler"},
	{
		name:  "loads and saves at its own READ COMMITTED",
		steps: []string{beginReadCommitted, loadBalance, meanwhile, saveOneMore, end, anyRow, bookFive},
		pool:  wrong, on: wrong, off: wrong,
	},
	{
		name: "loads and saves a busy row", steps: []string{begin, loadBalance, meanwhile, saveOneMore, end}, rival: busyRequests,
		pool: stalls, on: stalls, off: wrong,
	},
	{name: "reads and increments with rare conflicts", steps: readIncrement, pool: right, on: right, off: right},
	{
		name: "reads and increments a busy row", steps: readIncrement, rival: busyRequests,
		pool: right, on: blocks, off: right, warning: "serializable-handler",
	},
	{
		name: "reads another row and increments a busy row", steps: []string{anyRow, meanwhile, creditOne}, rival: busyRequests,
		pool: right, on: right, off: right, warning: "serializable-handler",
	},
	{
		name: "increments a busy row at SERIALIZABLE", steps: onlyIncrement, rival: busyRequests, level: sql.LevelSerializable,
		pool: right, on: right, off: right,
	},

	// The limits in docs/mysql.md, each followed by its remedies.
	{
		name: "waits for a writer, loads and saves", steps: waitLoadSave, rival: callback,
		pool: right, on: stalls, off: right, warning: "serializable-handler",
	},
	{
		name: "waits for a writer, locks and saves at READ COMMITTED", steps: waitLockSave, rival: callback, level: sql.LevelReadCommitted,
		pool: right, on: right, off: right,
	},
	{
		name: "reads on the pool, waits for a writer, loads and saves", onPool: true, steps: waitLoadSave[1:], rival: callback,
		pool: right, on: right, warning: "serializable-handler",
		off: wrong, // an unbroken run of reads keeps its snapshot, and only the check finds that it is outdated
	},
	{
		name: "increments what its callback has changed", steps: readIncrement, rival: callback,
		pool: right, on: stalls, off: right, warning: "serializable-handler",
	},
	{
		name: "increments after its callback at READ COMMITTED", steps: readIncrement, rival: callback, level: sql.LevelReadCommitted,
		pool: right, on: right, off: right,
	},
	{
		name: "reads on the pool and increments after its callback", onPool: true, steps: onlyIncrement, rival: callback,
		pool: right, on: right, off: right,
	},
	{
		name: "increments a busy row at the user's REPEATABLE READ", steps: readIncrement, rival: busyRequests, level: sql.LevelRepeatableRead,
		pool: right, on: stalls, off: right, warning: "outdated-snapshot",
	},
	{
		name: "reads and increments a busy row at the user's SERIALIZABLE", steps: readIncrement, rival: busyRequests, level: sql.LevelSerializable,
		pool: right, on: blocks, off: blocks,
	},
	{
		name: "reads and increments a busy row at the user's READ COMMITTED", steps: readIncrement, rival: busyRequests, level: sql.LevelReadCommitted,
		pool: right, on: right, off: right,
	},
	{
		name: "loads and saves at the user's SERIALIZABLE, above the server's level", steps: loadSaveRead, level: sql.LevelSerializable,
		dsn: "&tx_isolation=%27READ-COMMITTED%27", pool: wrong, on: blocks, off: blocks,
	},
	{
		name: "increments a busy row at the server's SERIALIZABLE", steps: onlyIncrement, rival: busyRequests, dsn: serializableInDSN,
		pool: right, on: stalls, off: right,
	},
	{
		name: "repeats the server's SERIALIZABLE as an option", steps: onlyIncrement, rival: busyRequests, dsn: serializableInDSN,
		level: sql.LevelSerializable, pool: right, on: right, off: right,
	},
	{name: "loads and saves at the user's READ COMMITTED", steps: loadSaveRead, level: sql.LevelReadCommitted, pool: right, on: wrong, off: wrong},
	{
		name:  "locks and saves at the user's READ COMMITTED",
		steps: []string{begin, loadBalance + " FOR UPDATE", meanwhile, saveOneMore, end}, level: sql.LevelReadCommitted,
		pool: blocks, on: blocks, off: blocks,
	},
}

// TestLevelsWithTheSnapshotCheck is the evidence for the rules under MariaDB's innodb_snapshot_isolation.
func TestLevelsWithTheSnapshotCheck(t *testing.T) {
	t.Parallel()

	for _, c := range checkCases {
		for setting, want := range map[string]verdict{"ON": c.on, "OFF": c.off} {
			testdb.ForEach(t, testdb.OnlyMariaDB(), c.name+", "+setting, func(t *testing.T, db *testdb.DB) {
				db = testdb.Reopen(t, db.Engine, db.DSN+c.dsn+"&innodb_snapshot_isolation="+setting, db.Schema)
				r, ib, log := newJoinedRepository(t, db, inbox.WithBatching(1), inbox.WithoutWarnings("persistent-conflicts"),
					inbox.WithConsumerTxOptions("billing", &sql.TxOptions{Isolation: c.level}))
				underInbox := func(handle func(context.Context) error) error { return deliver(t, ib, "billing", handle) }

				first := c.judge(t, r, underInbox)
				require.Equal(t, "under the inbox", c.judge(t, r, underInbox), want)
				require.Equal(t, "the first event is no worse", slices.Contains([]verdict{right, want}, first), true)

				if setting == "OFF" {
					log.RequireWarnings(t)

					return
				}

				require.Equal(t, "on the pool", c.judge(t, r, func(handle func(context.Context) error) error { return handle(t.Context()) }), c.pool)

				if c.warning == "" {
					log.RequireWarnings(t)
				} else {
					log.RequireOneWarning(t)
					require.ErrorNames(t, fmt.Errorf("%v", log.Errors()[0].Fields), c.warning)
				}
			})
		}
	}
}

// Each delivery ends before the handler's last retry, and a redelivery counts its conflicts from zero.
func TestLevelsWithTheSnapshotCheckAndADeadline(t *testing.T) {
	t.Parallel()

	const (
		callTime = 50 * time.Millisecond
		deadline = 8 * callTime
	)

	testdb.ForEach(t, testdb.OnlyMariaDB(), "a slow handler increments a busy row", func(t *testing.T, db *testdb.DB) {
		r, ib, log := newJoinedRepository(t, db.WithSnapshotCheck(t, "ON"), inbox.WithBatching(1))

		workBesideARequest := func() error {
			<-time.After(callTime)

			return r.exec(t.Context(), db, creditOne)
		}
		handler := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			return nil, runSteps(msg.Context(), r, r, workBesideARequest, anyRow, meanwhile, creditOne, bookFive)
		})

		require.Eventually(t, "a delivery succeeds", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), deadline)
			defer cancel()

			msg := message.NewMessageWithContext(ctx, "order-1", nil)
			msg.Metadata.Set("consumer", "billing")

			return errorOf(handler(msg)) == nil
		})
		require.Equal(t, "movements", db.Int(t, r.sql(movements)), 1)
		require.Equal(t, "warnings of SERIALIZABLE", len(log.Warnings(serializing)), 1)
	})
}

// caller handles one event.
type caller = func(handle func(context.Context) error) error

// judge has call run the handler, and run it again after a failure.
func (c checkCase) judge(t *testing.T, r *repository, call caller) verdict {
	t.Helper()

	web := newImpatientRepository(t, r.tables)
	want, ifRight, requests := r.tables.Int(t, r.sql(balance))+1, right, 0

	request := func() error {
		if requests++; c.rival == rareRequest && requests > 1 {
			return nil
		}

		err := web.exec(t.Context(), web, creditOne)
		if err == nil {
			want++
		} else if errors.Is(err, errLockWait) && c.rival != callback {
			ifRight, err = blocks, nil
		}

		return err
	}
	handle := func(ctx context.Context) (err error) {
		if c.onPool {
			_, err = r.number(inbox.WithoutTx(ctx), r, balance)
		}

		return cmp.Or(err, runSteps(ctx, r, r, request, c.steps...))
	}

	err := call(handle)
	if err != nil {
		err = call(handle)
	}

	if errors.Is(err, errChangedRow) || errors.Is(err, errLockWait) {
		return stalls
	}

	require.OK(t, err)

	if r.tables.Int(t, r.sql(balance)) != want {
		return wrong
	}

	return ifRight
}

var (
	errChangedRow = &mysqldriver.MySQLError{Number: 1020}
	errLockWait   = &mysqldriver.MySQLError{Number: 1205}
	errDeadlock   = &mysqldriver.MySQLError{Number: 1213}
)
