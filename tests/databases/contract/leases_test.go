package contract_test

import (
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// newLease follows an outage that ended between earlier and past.
var newLease = queue.Lease{Owner: mine, Number: 2, Duration: 2 * time.Hour, Outage: 90 * time.Minute}

const fetched = " owner=mine lease=2 due_at=later attempts=2 " + returned

var leases = []contract{
	{
		sentence: "fetches the due messages of a queue",
		when:     once(fetch(100)),
		rows: []row{
			{"due", due, fetched},
			{"due since the outage", due + "due_at=earlier received_at=past", fetched},
			{"with outputs to publish", due + processed + outputs, fetched},
			{"expired", due + "owner=other lease=1", fetched + "last_error=lease_expired;_"},
			{"expired in the outage", due + "owner=other lease=1 due_at=earlier", fetched + "attempts=1"},
			{"in another queue", due + "queue=other", unchanged},
			{"leased", leased, unchanged},
			{"in its backoff", stored + "due_at=future", unchanged},
			{"behind another message", stored + "ordering_key=1", unchanged},
			{"dead", dead, unchanged},
		},
	},
	{
		sentence: "fetches the oldest messages up to a limit",
		when:     once(fetch(2)),
		rows: []row{
			{"second", due, fetched},
			{"third", due, unchanged},
			{"first", due + "due_at=earlier", fetched},
		},
	},
	{
		sentence: "fetches from a cursor on",
		only:     testdb.Servers,
		when:     once(fetchAfterSecond),
		rows: []row{
			{"due later", due + "due_at=past", fetched},
			{"at the cursor", due + "due_at=earlier", unchanged},
			{"stored later", due + "due_at=earlier", fetched},
			{"due earlier", due + "due_at=earliest", unchanged},
		},
	},
	{
		sentence: "finds the queues with due messages",
		when: once(func(w *world, tx *store.Tx) (store.Keys, error) {
			queues, err := w.Due(w.ctx, tx, []identity.Key{mine, names["other"]})
			require.Equal(w.t, "queues", queues, store.Keys{mine: true})

			return nil, err
		}),
		rows: []row{
			{"due", due, unchanged},
			{"leased", leased + "queue=other", unchanged},
		},
	},
	{sentence: "renews a lease only with its token", when: once(renew), rows: fenced(row{"leased", leased, "due_at=later" + returned})},
	{
		sentence: "tells which tokens are valid",
		when: once(func(w *world, tx *store.Tx) (store.Keys, error) {
			return w.Owned(w.ctx, tx, list(w, event.token))
		}),
		rows: fenced(row{"leased", leased, returned}),
	},
	{sentence: "locks a message only with its token", when: once(lock), rows: fenced(row{"leased", leased, returned})},
}

func fetch(limit int) call {
	return func(w *world, tx *store.Tx) (store.Keys, error) { return fetchFrom(w, tx, queue.Cursor{}, limit) }
}

func fetchAfterSecond(w *world, tx *store.Tx) (store.Keys, error) {
	seq := w.db.Int(w.t, w.sql(`SELECT seq FROM {payloads} WHERE "key" = `+w.keyLiteral(w.events[1].key)))

	return fetchFrom(w, tx, queue.Cursor{Due: w.micros("earlier"), Seq: int64(seq)}, 100)
}

// fetchFrom also compares the fetched messages with their rows.
func fetchFrom(w *world, tx *store.Tx, from queue.Cursor, limit int) (store.Keys, error) {
	f, err := w.Fetch(w.ctx, tx, mine, newLease, from, limit)
	if err != nil {
		return nil, err
	}

	keys := store.Keys{}

	for _, m := range f.Messages {
		keys[m.Key] = true
		e := w.event(m.Key)
		require.Equal(w.t, "processed", m.Processed, e.has("processed_at"))
		require.Equal(w.t, "has outputs", m.Outputs, e.has("messages"))
		require.Equal(w.t, "received", m.ReceivedAt, w.micros(e.state["received_at"]))

		asStored, err := store.Get[bool](w.ctx, tx, fmt.Sprintf(
			`SELECT true FROM {payloads} WHERE "key" = %s AND seq = %d AND attempts = %d AND COALESCE(last_error, '') = '%s'`,
			w.keyLiteral(m.Key), m.Seq, m.Attempts, m.LastError))
		require.OK(w.t, err)
		require.Equal(w.t, "seq, attempts and last error are as stored", asStored, true)
	}

	return keys, nil
}

func renew(w *world, tx *store.Tx) (store.Keys, error) {
	return w.Renew(w.ctx, tx, list(w, event.token), 2*time.Hour)
}

func lock(w *world, tx *store.Tx) (store.Keys, error) {
	return w.Lock(w.ctx, tx, list(w, event.token))
}
