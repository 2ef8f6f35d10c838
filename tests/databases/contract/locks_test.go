package contract_test

import (
	"database/sql"
	"strings"
	"sync"

	"github.com/watermill-inbox/inbox/internal/engines/mysql"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const (
	takenOver = " owner=other lease=3 due_at=future "
	requeued  = " dead_at= due_at=past "
)

// SQLite has one writer, and so has no row locks.
var locks = []contract{
	{
		sentence: "fetches past a locked message",
		only:     testdb.Servers,
		when:     skipping("payloads", fetch(1)),
		rows: []row{
			{"locked", due + busy, unchanged},
			{"next", due, fetched},
			{"beyond the limit", due, unchanged},
		},
	},
	{
		sentence: "renews past a locked message, which remains its own",
		only:     testdb.Servers,
		when:     skipping("payloads", renew),
		rows: []row{
			{"locked", leased + busy, returned},
			{"free", leased, "due_at=later" + returned},
		},
	},
	{
		sentence: "gives an operator no locked message",
		only:     testdb.Servers,
		when:     skipping("payloads", lockUnleased),
		rows: []row{
			{"locked", due + busy, unchanged},
			{"free", due, returned},
		},
	},
	{
		sentence: "purges past a locked event",
		only:     testdb.Servers,
		when:     skipping("ledger", purge),
		rows: []row{
			{"locked", processed + outputs + step + busy, unchanged},
			{"free", processed, deleted},
		},
	},
	{
		sentence: "purges past a locked event, by time",
		only:     testdb.Servers,
		when:     skipping("ledger", purgeByTime),
		rows: []row{
			{"locked", processed + outputs + step + untimed + busy, unchanged},
			{"free", processed + untimed, deleted},
		},
	},
	{sentence: "records events past a running handler", only: testdb.Servers, when: skipping("ledger", storeEvents), rows: beingHandled},
	{
		sentence: "claims a batch past the handler of another event",
		only:     testdb.Servers,
		when:     skipping("ledger", claimBatch),
		rows: []row{
			{"new", "", recorded + claimed},
			{"duplicate", processed, unchanged},
			{"being handled", leased + busy + unlisted, unchanged},
		},
	},
	{sentence: "requeues past a running handler", only: testdb.Servers, when: skipping("payloads", requeue), rows: beingHandled},
	{sentence: "discards past a running handler", only: testdb.Servers, when: skipping("payloads", discard), rows: beingHandled},
	{sentence: "takes turns past a running handler", only: testdb.Servers, when: skipping("payloads", makeNotDue), rows: beingHandled},
	{sentence: "locks past another worker's handler", only: testdb.Servers, when: skipping("payloads", lock), rows: beingHandled},
	{
		sentence: "takes claims back past another worker's handler",
		only:     testdb.Servers,
		when:     skipping("ledger", unclaim("1")),
		rows:     beingHandled,
	},
	{
		sentence: "claims no message that is being taken over",
		only:     testdb.Servers,
		when:     racing(takenOver, each(claimLeased)),
		rows:     beingTakenOver,
	},
	{
		sentence: "claims no message that is being taken over, in a batch",
		only:     testdb.Servers,
		when:     racing(takenOver, claimLeasedBatch),
		rows:     beingTakenOver,
	},
	{
		sentence: "locks no message that is being taken over",
		only:     testdb.Servers,
		when:     racing("owner=other", lock),
		rows: []row{
			{"taken over", leased + busy, "owner=other"},
		},
	},
	{
		sentence: "finishes no message that is being leased again",
		only:     testdb.Servers,
		when:     racing("lease=3", finish),
		rows: []row{
			{"leased again", leased + outputs + busy, "lease=3"},
		},
	},
	{sentence: "releases no message that is being taken over", only: testdb.Servers, when: racing(takenOver, release), rows: beingTakenOver},
	{
		sentence: "discards no dead letter that is being requeued",
		only:     testdb.Servers,
		when:     racing(requeued, discard),
		rows: []row{
			{"requeued", dead + busy, requeued},
		},
	},
	{
		sentence: "requeues no message that is being fetched",
		only:     testdb.Servers,
		when:     racing(fetchedAfterRetry, requeue),
		rows: []row{
			{"fetched", dead + busy, fetchedAfterRetry},
		},
	},
	{
		sentence: "requeues no message that is becoming due",
		only:     testdb.Servers,
		when:     racing(requeued, requeue),
		rows: []row{
			{"requeued", dead + busy, requeued},
		},
	},
	{
		sentence: "requeues no message that is losing its turn during its delay",
		only:     testdb.Servers,
		when:     racing("due_at= not_before=future", requeue),
		rows: []row{
			{"delayed", stored + busy + "due_at=future", "due_at= not_before=future"},
		},
	},
	{
		sentence: "requeues no dead letter twice",
		only:     testdb.Servers,
		when:     racing("dead_at= requeued", requeue),
		rows: []row{
			{"requeued", dead + busy + "ordering_key=1 last_error=e", "dead_at= requeued"},
		},
	},
	{
		sentence: "leaves the turn to a message that is being fetched",
		only:     testdb.Servers,
		when:     racing(takenOver, makeNotDue),
		rows: []row{
			{"fetched", due + busy + "ordering_key=1", takenOver},
		},
	},
	{
		sentence: "waits for the lock of a message",
		only:     testdb.Servers,
		when: racing(takenOver, each(func(w *world, tx *store.Tx, e event) (bool, error) {
			return w.HasMessage(w.ctx, tx, e.key, true)
		})),
		rows: []row{
			{"locked", due + busy, takenOver + returned},
			{"an orphan", unprocessed, unchanged},
		},
	},
	{
		sentence: "fetches no message that was leased since it was found",
		only:     []testdb.Engine{testdb.MySQL},
		when: func(w *world) (store.Keys, error) {
			return interrupt(w, "FOR UPDATE", w.update("payloads", takenOver), fetch(1))
		},
		rows: []row{
			{"leased", due + busy, takenOver},
		},
	},
	{
		sentence: "sees a duplicate that is newer than the snapshot of a batch",
		only:     []testdb.Engine{testdb.MySQL},
		when:     claimAfterSnapshot,
		rows: []row{
			{"duplicate", "", processed},
			{"new", "", recorded + claimed},
		},
	},
	{
		sentence: "takes back no claim that was replaced since it was found",
		only:     []testdb.Engine{testdb.MySQL},
		when: func(w *world) (store.Keys, error) {
			return interrupt(w, "UPDATE", "UPDATE {ledger} SET batch = 1", unclaim(claimAll(w)))
		},
		rows: []row{
			{"claimed again", "", "received_at=now" + claimed},
		},
	},
}

const fetchedAfterRetry = takenOver + "dead_at= last_error=e not_before=future"

var (
	beingHandled   = []row{{"being handled", leased + busy + "owner=other ordering_key=1 last_error=e not_before=future", unchanged}}
	beingTakenOver = []row{{"taken over", leased + busy, takenOver}}
)

// begin runs a statement in another transaction, which the caller ends.
func (w *world) begin(statement string) *sql.Tx {
	other, err := w.db.BeginTx(w.t.Context(), &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	require.OK(w.t, err)

	_, err = other.Exec(w.sql(statement))
	require.OK(w.t, err)

	return other
}

// skipping makes a call that must not wait for the busy event's row in a table.
func skipping(table string, fn call) action {
	change := map[string]string{"ledger": claimed, "payloads": "attempts=9"}[table]

	return func(w *world) (store.Keys, error) {
		other := w.begin(w.update(table, change))
		defer func() { _ = other.Rollback() }()

		return once(fn)(w)
	}
}

// racing makes a call that must wait for a change to the busy message, and then commits that change.
func racing(change string, fn call) action {
	return func(w *world) (store.Keys, error) { return w.race(w.update("payloads", change), once(fn)) }
}

// race commits a statement when an action waits for it.
func (w *world) race(statement string, waiter action) (keys store.Keys, err error) {
	var caller sync.WaitGroup
	defer caller.Wait()

	other := w.begin(statement)
	defer func() { _ = other.Rollback() }()

	caller.Go(func() { keys, err = waiter(w) })
	w.db.AwaitLock(w.t, "%"+w.db.Schema+"%")
	require.OK(w.t, other.Commit())
	caller.Wait()

	return keys, err
}

func claimAfterSnapshot(w *world) (store.Keys, error) {
	tx, err := w.store.Begin(w.ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	require.OK(w.t, err)

	defer tx.End(nil)

	_, err = w.Processed(w.ctx, tx, w.keys())
	require.OK(w.t, err)
	w.exec(w.recordFirst(processed))

	keys, err := claimBatch(w, tx)
	if w.db.HasSnapshotCheck(w.t) { // the server refuses the newer row, and the inbox repeats the transaction
		require.Equal(w.t, "the error is a conflict", w.store.IsConflict(err), true)
		tx.End(err)

		tx, err = w.store.Begin(w.ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
		require.OK(w.t, err)

		defer tx.End(nil)

		keys, err = claimBatch(w, tx)
	}

	require.OK(w.t, err)

	return keys, tx.Commit(w.ctx)
}

// interrupt commits a change just before the call's statement that contains a text. MySQL needs two statements where others need one.
func interrupt(w *world, text, change string, fn call) (keys store.Keys, err error) {
	e := observedEngine{before: func(statement string) {
		if strings.Contains(statement, text) {
			w.exec(change)
		}
	}}

	err = store.New(w.db.DB, e, w.store.Tables, w.store.Settings).Write(w.ctx, func(tx *store.Tx) (err error) {
		keys, err = fn(w, tx)

		return err
	})

	return keys, err
}

// observedEngine prepares nothing, so it fills each statement just before the statement's first use.
type observedEngine struct {
	mysql.Engine

	before func(statement string)
}

func (observedEngine) Prepared() []string { return nil }

func (e observedEngine) Fill(t store.Tables, statement string) string {
	e.before(statement)

	return e.Engine.Fill(t, statement)
}
