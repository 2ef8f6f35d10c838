package ordinary_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// verdict is what happens when a web request arrives in the middle of a handler.
type verdict string

const (
	right   verdict = "right"
	wrong   verdict = "wrong"
	blocks  verdict = "right, but the request is blocked"
	starves verdict = "wrong, and the request is blocked"
)

type verdicts struct{ pool, repeatableRead, readCommitted, serializable verdict }

// levelCase begins with account 1, which has a balance of 100 and a movement of 10.
type levelCase struct {
	name    string
	define  string
	steps   []string // see runSteps
	request string   // runs at the step meanwhile
	isRight string   // a condition
	want    verdicts
	chosen  sql.IsolationLevel
}

const (
	bookFive    = "INSERT INTO {movements} VALUES (1, 5)"
	openSecond  = "INSERT INTO {accounts} (id, balance) VALUES (2, 0)"
	findSecond  = "SELECT count(*) FROM {accounts} WHERE id = 2"
	lockFirst   = balance + " FOR UPDATE"
	sumIsSaved  = "(" + balance + ") = (" + sumOfFirst + ")"
	functionOf  = "CREATE FUNCTION f() RETURNS integer READS SQL DATA BEGIN DECLARE n integer; %s INTO n; RETURN n; END"
	serializing = "serializable-handler"
)

var levelCases = []levelCase{
	{
		name: "reads and then writes", steps: []string{balance, movements, meanwhile, bookFive},
		request: closeFirst, isRight: "(" + sumOfFirst + ") = 15",
		want: verdicts{right, right, right, blocks}, chosen: sql.LevelRepeatableRead,
	},
	{
		name: "a customer and a cart", steps: []string{balance, openSecond, meanwhile, sumOfFirst},
		request: "UPDATE {movements} m, {accounts} a SET m.amount = 20, a.version = 1 WHERE a.id = 1", isRight: sumIsSaved,
		want: verdicts{right, wrong, right, blocks}, chosen: sql.LevelReadCommitted,
	},
	{
		name: "a late row", steps: []string{findSecond, bookFive, findSecond, meanwhile, findSecond, findSecond},
		request: openSecond, isRight: "(" + balance + ") = 1",
		want: verdicts{right, wrong, right, starves}, chosen: sql.LevelReadCommitted,
	},
	{
		name: "unrelated new rows", steps: []string{findSecond, meanwhile, begin, openSecond, end, findSecond},
		request: "INSERT INTO {accounts} (id, balance) VALUES (3, 0)", isRight: "(" + balance + ") = 1",
		want: verdicts{right, right, right, blocks}, chosen: sql.LevelReadCommitted,
	},
	{
		name: "an overdraft",
		steps: []string{
			anyRow, meanwhile, begin, lockFirst, sumOfFirst, stopAtZero, "INSERT INTO {movements} VALUES (1, -10)", end,
		},
		request: "INSERT INTO {movements} VALUES (1, -10)", isRight: "(" + sumOfFirst + ") = 0",
		want: verdicts{right, wrong, right, right}, chosen: sql.LevelSerializable, // its text does not tell it from the bonus
	},
	{
		name: "a bonus",
		steps: []string{
			anyRow, begin, "SELECT count(*) = 0 FROM {movements} WHERE account = 2 FOR UPDATE", stopAtZero, meanwhile,
			"INSERT INTO {movements} VALUES (2, 50)", end, anyRow,
		},
		request: "INSERT INTO {movements} VALUES (2, 50)", isRight: "(" + movements + ") = 2",
		want: verdicts{blocks, blocks, wrong, blocks}, chosen: sql.LevelSerializable,
	},
	{
		name: "replaced children", steps: []string{anyRow, begin, "DELETE FROM {movements} WHERE account = 1", meanwhile, bookFive, end, anyRow},
		request: bookFive, isRight: "(" + movements + ") = 1",
		want: verdicts{blocks, blocks, wrong, blocks}, chosen: sql.LevelSerializable,
	},
	{
		name:    "a write after an update that has missed",
		steps:   []string{anyRow, begin, "UPDATE {accounts} SET balance = 5 WHERE id = 2", bookFive, meanwhile, end, anyRow},
		request: openSecond, isRight: "(" + findSecond + ") = 0",
		want: verdicts{blocks, blocks, wrong, blocks}, chosen: sql.LevelSerializable,
	},
	{
		name: "two reads in a transaction",
		steps: []string{
			anyRow, closeFirst, begin, "SELECT @n := count(*) FROM {movements}", meanwhile, "SELECT count(*) - @n FROM {movements}", end,
		},
		request: bookFive, isRight: "(" + balance + ") = 0",
		want: verdicts{right, right, wrong, blocks}, chosen: sql.LevelSerializable,
	},
	{
		name: "a transaction's own snapshot",
		steps: []string{
			begin, "SELECT @n := count(*) FROM {movements}", meanwhile, lockFirst, closeFirst, "SELECT count(*) - @n FROM {movements}", end,
		},
		request: bookFive, isRight: "(" + balance + ") = 0",
		want: verdicts{right, right, wrong, blocks}, chosen: sql.LevelRepeatableRead,
	},
	{
		name:    "a sum that is outdated on the pool too",
		steps:   []string{openSecond, begin, anyRow, meanwhile, lockFirst, sumOfFirst, end},
		request: bookFive, isRight: sumIsSaved,
		want: verdicts{wrong, wrong, right, right}, chosen: sql.LevelRepeatableRead,
	},

	summing("a transaction at READ COMMITTED", wrong, sql.LevelSerializable, "",
		beginReadCommitted, anyRow, meanwhile, lockFirst, sumOfFirst, end),
	summing("a read before a transaction", wrong, sql.LevelSerializable, "",
		anyRow, meanwhile, begin, findSecond, lockFirst, sumOfFirst, end),
	summing("a read after a transaction", wrong, sql.LevelSerializable, "",
		begin, anyRow, meanwhile, lockFirst, findSecond, end, sumOfFirst),
	summing("two transactions", wrong, sql.LevelSerializable, "",
		begin, anyRow, lockFirst, findSecond, end, meanwhile, begin, anyRow, lockFirst, sumOfFirst, end),
	summing("overlapping transactions", wrong, sql.LevelSerializable, "",
		begin, anyRow, meanwhile, switchTx, begin, findSecond, lockFirst, sumOfFirst, end, switchTx, end),
	summing("a read beside a transaction without a snapshot", wrong, sql.LevelSerializable, "",
		begin, anyRow+" AND 1 = 0", switchTx, anyRow, switchTx, meanwhile, lockFirst, sumOfFirst, end),

	summing("an invoice", wrong, sql.LevelReadCommitted, "", anyRow, meanwhile, closeFirst, sumOfFirst),
	summing("a sum after an insert", wrong, sql.LevelReadCommitted, "", anyRow, meanwhile, openSecond, sumOfFirst),
	summing("a sum after a write by key", wrong, sql.LevelReadCommitted, "",
		anyRow, meanwhile, "UPDATE {accounts} SET version = 1 WHERE balance = 100", sumOfFirst),
	summing("a subquery in a lock", wrong, sql.LevelSerializable, "",
		anyRow, meanwhile, "SELECT ("+sumOfFirst+") FROM {accounts} WHERE id = 1 FOR UPDATE"),
	summing("a subquery in a write", right, sql.LevelSerializable, "",
		anyRow, meanwhile, "UPDATE {accounts} SET balance = ("+sumOfFirst+") WHERE id = 1"),
	summing("a join in a write", right, sql.LevelRepeatableRead, "",
		anyRow, meanwhile, "UPDATE {accounts} a JOIN {movements} m ON m.amount = 5 SET a.balance = 10 + m.amount"),
	summing("a stored function", wrong, sql.LevelSerializable, fmt.Sprintf(functionOf, sumOfFirst),
		anyRow, meanwhile, "UPDATE {accounts} SET balance = f() WHERE id = 1"),
	summing("a snapshot of a function", wrong, sql.LevelSerializable, fmt.Sprintf(functionOf, anyRow),
		"SELECT f()", meanwhile, closeFirst, sumOfFirst),
	summing("a procedure", wrong, sql.LevelSerializable,
		"CREATE PROCEDURE settle() BEGIN DECLARE n integer; "+closeFirst+"; "+sumOfFirst+" INTO n; UPDATE {accounts} SET balance = n WHERE id = 1; END",
		anyRow, meanwhile, "CALL settle()"),
	summing("several statements in a text", wrong, sql.LevelSerializable, "",
		anyRow, meanwhile, closeFirst+"; "+sumOfFirst+" INTO @n; UPDATE {accounts} SET balance = @n WHERE id = 1"),

	reloading("GORM", "SELECT * FROM `accounts` WHERE `accounts`.`id` = ? ORDER BY `accounts`.`id` LIMIT ?",
		begin, "INSERT INTO `accounts` (`balance`) VALUES (?)"+returningID, end,
		begin, "UPDATE `accounts` SET `balance`=? WHERE `id` = ?", end,
		begin, "INSERT INTO `accounts` (`balance`,`id`) VALUES (?,?) ON DUPLICATE KEY UPDATE `balance`=VALUES(`balance`)"+returningID, end),
	reloading("ent", "SELECT `accounts`.`id`, `accounts`.`balance` FROM `accounts` WHERE `accounts`.`id` = ? LIMIT 2",
		"INSERT INTO `accounts` (`balance`) VALUES (?)",
		begin, "UPDATE `accounts` SET `balance` = ? WHERE `id` = ?", "SELECT `id`, `balance` FROM `accounts` WHERE `id` = ?", end),
	reloading("bun", "SELECT `account`.`id`, `account`.`balance` FROM `accounts` AS `account` WHERE (`account`.`id` = 1)",
		"INSERT INTO `accounts` (`id`, `balance`) VALUES (DEFAULT, 1)"+returningID,
		"UPDATE `accounts` AS `account` SET `balance` = 1 WHERE (`account`.`id` = 1)"),
	reloading("sqlc", "-- name: GetAccount :one\nSELECT id, balance FROM accounts WHERE id = ? LIMIT 1\n",
		"-- name: CreateAccount :exec\nINSERT INTO accounts (balance) VALUES (?)\n",
		"-- name: UpdateAccount :exec\nUPDATE accounts SET balance = ? WHERE id = ?\n"),
}

// returningID is sent only to MariaDB.
const returningID = " RETURNING `id`"

// summing is a handler that saves the sum of the movements after a request has added a movement.
func summing(name string, atRepeatableRead verdict, chosen sql.IsolationLevel, define string, steps ...string) levelCase {
	return levelCase{name, define, steps, bookFive, sumIsSaved, verdicts{right, atRepeatableRead, right, right}, chosen}
}

// reloading has a library's statements for find, create, update and reload.
func reloading(library, find string, writes ...string) levelCase {
	return levelCase{
		name: library, define: "ALTER TABLE {accounts} MODIFY id integer AUTO_INCREMENT, DROP version",
		steps:   append(append([]string{find, meanwhile}, writes...), find),
		request: "UPDATE {accounts} SET balance = 50 WHERE id = 1", isRight: "(" + balance + ") = 1",
		want: verdicts{right, right, right, blocks}, chosen: sql.LevelReadCommitted,
	}
}

// TestLevels is the evidence for the rule by which the inbox chooses an isolation level on MySQL and MariaDB.
func TestLevels(t *testing.T) {
	t.Parallel()

	for _, c := range levelCases {
		testdb.ForEach(t, mysql, c.name, func(t *testing.T, db *testdb.DB) { c.test(t, db.WithSnapshotCheck(t, "OFF")) })
		testdb.ForEach(t, testdb.OnlyMariaDB(), c.name+" with the snapshot check", func(t *testing.T, db *testdb.DB) {
			c.withSnapshotCheck().test(t, db.WithSnapshotCheck(t, "ON"))
		})
	}
}

// withSnapshotCheck returns the case with its verdicts under MariaDB's innodb_snapshot_isolation.
func (c levelCase) withSnapshotCheck() levelCase {
	if c.name == "a customer and a cart" { // the server refuses to save the outdated sum, and the inbox repeats the handler
		c.want.repeatableRead = right
	}

	return c
}

func (c levelCase) test(t *testing.T, db *testdb.DB) {
	t.Helper()

	fixed := map[sql.IsolationLevel]verdict{
		sql.LevelRepeatableRead: c.want.repeatableRead, sql.LevelReadCommitted: c.want.readCommitted, sql.LevelSerializable: c.want.serializable,
	}

	options := []inbox.Option{inbox.WithBatching(1), inbox.WithoutWarnings("outdated-snapshot")}
	for level := range fixed {
		options = append(options, inbox.WithConsumerTxOptions(level.String(), &sql.TxOptions{Isolation: level}))
	}

	r, ib, log := newJoinedRepository(t, db, options...)
	web := newImpatientRepository(t, db)

	if c.define != "" {
		db.Exec(t, r.sql(c.define))
	}

	as := func(consumer string) verdict {
		return c.judge(t, r, web, func(handle func(context.Context) error) error { return deliver(t, ib, consumer, handle) })
	}

	require.Equal(t, "verdicts", verdicts{
		c.judge(t, r, web, func(handle func(context.Context) error) error { return handle(t.Context()) }),
		as(sql.LevelRepeatableRead.String()), as(sql.LevelReadCommitted.String()), as(sql.LevelSerializable.String()),
	}, c.want)
	log.RequireWarnings(t)

	// The request may arrive during a call that the inbox then repeats at the chosen level.
	whileLearning := []verdict{right, fixed[c.chosen]}

	require.Equal(t, "a consumer's first event is right", slices.Contains(whileLearning, as("billing")), true)
	require.Equal(t, "its second event", as("billing"), fixed[c.chosen])
	require.Equal(t, "the level has changed", log.Count("needs another isolation level") > 0, c.chosen != sql.LevelRepeatableRead)

	if c.chosen == sql.LevelSerializable {
		log.RequireOneWarning(t, serializing, "WithoutTx")
		require.ErrorNames(t, fmt.Errorf("%v", log.Errors()[0].Fields), "serializable-handler", "call_site:", "_test.go:")
	} else {
		log.RequireWarnings(t)
	}

	require.OK(t, deliver(t, ib, "shipping", func(ctx context.Context) error { return readTwice(ctx, r) }))
	require.Equal(t, "right after an event that needed READ COMMITTED", slices.Contains(whileLearning, as("shipping")), true)
}

// judge resets the rows, and has call run the handler. The request arrives once, and gives up if it is blocked.
func (c levelCase) judge(t *testing.T, r, web *repository, call func(handle func(context.Context) error) error) verdict {
	t.Helper()

	// Deleted keys would divide the gaps until InnoDB purges them.
	r.tables.Exec(t, r.sql("TRUNCATE {accounts}; DELETE FROM {movements}; "+
		"INSERT INTO {accounts} (id, balance) VALUES (1, 100); INSERT INTO {movements} VALUES (1, 10)"))

	steps := slices.Clone(c.steps)
	if !r.tables.IsMariaDB(t) {
		for i := range steps {
			steps[i] = strings.TrimSuffix(steps[i], returningID)
		}
	}

	ifRight, ifWrong := right, wrong

	request := sync.OnceValue(func() error {
		err := web.exec(t.Context(), web, c.request)
		if errors.Is(err, errLockWait) {
			ifRight, ifWrong, err = blocks, starves, nil
		}

		return err
	})

	require.OK(t, call(func(ctx context.Context) error { return runSteps(ctx, r, r, request, steps...) }))

	if r.tables.Int(t, r.sql("SELECT "+c.isRight)) == 1 {
		return ifRight
	}

	return ifWrong
}

// newImpatientRepository has one connection, whose statements fail instead of waiting for a lock.
func newImpatientRepository(t *testing.T, db *testdb.DB) *repository {
	t.Helper()

	seconds := "1" // MySQL's minimum
	if db.IsMariaDB(t) {
		seconds = "0"
	}

	web := testdb.Reopen(t, db.Engine, db.DSN+"&innodb_lock_wait_timeout="+seconds, db.Schema)
	web.SetMaxOpenConns(1)

	return &repository{DB: web.DB, tables: db}
}

func TestBeginTxThatLeadsToSerializableIsNamed(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, mysql, "after READ COMMITTED", func(t *testing.T, db *testdb.DB) {
		repeatableRead := &sql.TxOptions{Isolation: sql.LevelRepeatableRead}
		serializable := inbox.WithConsumerTxOptions("advised", &sql.TxOptions{Isolation: sql.LevelSerializable})
		r, ib, log := newJoinedRepository(t, db, inbox.WithBatching(1), serializable)

		handle := func(ctx context.Context) error {
			if err := readTwice(ctx, r); err != nil {
				return err
			}

			return r.transact(ctx, repeatableRead, func(tx *sql.Tx) error { return r.exec(ctx, tx, bookFive) })
		}

		require.OK(t, handle(t.Context()))
		require.OK(t, deliver(t, ib, "advised", handle))
		log.RequireWarnings(t)

		require.OK(t, deliver(t, ib, "billing", handle))
		log.RequireOneWarning(t, serializing)
		require.ErrorNames(t, fmt.Errorf("%v", log.Errors()[0].Fields), "call_site:", "_test.go:")
		require.Equal(t, "movements", db.Int(t, r.sql(movements)), 3)
	})
}
