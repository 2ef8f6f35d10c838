package contract_test

import (
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// PostgreSQL's claims set time limits as a side effect of their conditions.
var limits = []contract{
	{sentence: "limits the wait of a batch", only: testdb.Postgres, when: once(withShortWait(claimBatch)), rows: newAndKnown},
	{
		sentence: "limits the wait of an ordered batch",
		only:     testdb.Postgres,
		when:     once(withShortWait(claimBatch)),
		rows:     heldAndFree(recorded + claimed),
	},
	{
		sentence: "limits the wait for recording events",
		only:     testdb.Postgres,
		when:     once(withShortWait(storeEvents)),
		rows:     []row{{"new", "", recorded}},
	},
	{
		sentence: "keeps the lock timeout in a batch of stored messages",
		only:     testdb.Postgres,
		when:     once(keepingTimeout(claimLeasedBatch)),
		rows:     claimable,
	},
	{
		sentence: "limits the idle time of a stored message's handler",
		only:     testdb.Postgres,
		when:     claimWithIdleLimit,
		rows: []row{
			{"leased", leased, unchanged},
		},
	},
}

// withShortWait refuses rows that are written without the short lock timeout, so that no test has to wait for that timeout.
func withShortWait(fn call) call {
	return keepingTimeout(func(w *world, tx *store.Tx) (store.Keys, error) {
		require.OK(w.t, tx.Run(w.ctx, "ALTER TABLE {ledger} ADD CONSTRAINT short CHECK (current_setting('lock_timeout') = '1s') NOT VALID"))

		keys, err := fn(w, tx)
		require.OK(w.t, err)

		return keys, tx.Run(w.ctx, "ALTER TABLE {ledger} DROP CONSTRAINT short")
	})
}

func keepingTimeout(fn call) call {
	return func(w *world, tx *store.Tx) (store.Keys, error) {
		require.OK(w.t, tx.Run(w.ctx, "SET LOCAL lock_timeout = '1h'"))

		keys, err := fn(w, tx)
		require.OK(w.t, err)

		timeout, err := store.Get[string](w.ctx, tx, "SHOW lock_timeout")
		require.Equal(w.t, "the lock timeout afterwards", timeout, "1h")

		return keys, err
	}
}

// claimWithIdleLimit rolls its claim back.
func claimWithIdleLimit(w *world) (store.Keys, error) {
	settings := w.store.Settings
	settings.Idle = time.Hour
	settings.Unprepared = true

	tx, err := store.New(w.db.DB, w.engine, w.store.Tables, settings).Begin(w.ctx, nil)
	require.OK(w.t, err)

	defer tx.End(nil)

	_, err = claimLeased(w, tx, w.events[0])
	require.OK(w.t, err)

	limit, err := store.Get[string](w.ctx, tx, "SHOW idle_in_transaction_session_timeout")
	require.Equal(w.t, "the idle limit", limit, "75min")

	return nil, err
}
