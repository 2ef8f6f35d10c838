package contract_test

import (
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const recorded = " received_at=now " + returned

var claims = []contract{
	{sentence: "claims only a new event", when: once(each(claim)), rows: newAndKnown},
	{sentence: "claims only the new events of a batch", when: once(claimBatch), rows: newAndKnown},
	{sentence: "claims no event of a held key", when: claimUnlessOccupied, rows: heldAndFree(recorded + claimed)},
	{
		sentence: "claims no event of a held key in a batch",
		only:     []testdb.Engine{testdb.PGX, testdb.SQLite},
		when:     once(claimBatch),
		rows:     heldAndFree(recorded + claimed),
	},
	{sentence: "finds out whether a key is free", when: once(each(isFree)), rows: heldAndFree(returned)},
	{sentence: "finds the free keys among several", when: once(areFree), rows: heldAndFree(returned)},
	{
		sentence: "claims no event of a held key in an old table",
		only:     testdb.Postgres,
		when:     withHighSeqs(claimUnlessOccupied),
		rows:     heldAndFree(recorded + claimed),
	},
	{
		sentence: "claims no batch of a held key in an old table",
		only:     testdb.Postgres,
		when:     withHighSeqs(once(claimBatch)),
		rows:     heldAndFree(recorded + claimed),
	},
	{sentence: "finds the free keys in an old table", only: testdb.Postgres, when: withHighSeqs(once(areFree)), rows: heldAndFree(returned)},
	{sentence: "claims a stored message only with its token", when: once(each(claimLeased)), rows: claimable},
	{sentence: "claims stored messages only with their tokens", when: once(claimLeasedBatch), rows: claimable},
	{
		sentence: "claims an orphan",
		when: once(each(func(w *world, tx *store.Tx, e event) (bool, error) {
			return w.ClaimOrphan(w.ctx, tx, e.key)
		})),
		rows: []row{
			{"an orphan", unprocessed, claimed + returned},
			{"processed", processed, unchanged},
			{"with a message", due, unchanged},
			{"another orphan", unprocessed + unlisted, unchanged},
		},
	},
	{
		sentence: "takes back only its own claims",
		when: func(w *world) (store.Keys, error) {
			return once(unclaim(claimAll(w)))(w)
		},
		rows: []row{
			{"claimed", "", "received_at=now"},
			{"claimed by another transaction", processed, unchanged},
			{"claimed and kept", unlisted, "received_at=now" + claimed},
		},
	},
	{
		sentence: "tells which events are processed",
		when: once(func(w *world, tx *store.Tx) (store.Keys, error) {
			return matches(w.Processed(w.ctx, tx, w.keys()))
		}),
		rows: onlyProcessed,
	},
	{
		sentence: "reads the record of a duplicate",
		when: once(each(func(w *world, tx *store.Tx, e event) (bool, error) {
			r, err := w.Record(w.ctx, tx, e.key, store.WithoutOutputs)

			return r.Processed, err
		})),
		rows: onlyProcessed,
	},
	{
		sentence: "reads the outputs of a duplicate",
		when: once(each(func(w *world, tx *store.Tx, e event) (bool, error) {
			r, err := w.Record(w.ctx, tx, e.key, store.WithOutputs)
			require.Equal(w.t, "outputs", string(r.Outputs), e.state["messages"])

			return r.Processed, err
		})),
		rows: onlyProcessed,
	},
	{
		sentence: "keeps each event's fingerprint",
		when:     once(compareFingerprints),
		rows: []row{
			{"first", "", recorded + claimed},
			{"second", "", recorded + claimed},
		},
	},
	{sentence: "reads the duplicates of a batch", when: once(duplicates), rows: onlyProcessed},
}

var newAndKnown = []row{
	{"new", "", recorded + claimed},
	{"processed", processed, unchanged},
	{"stored", due, unchanged},
}

var claimable = fenced(
	row{"leased", leased, claimed + returned},
	row{"expired but not taken over", leased + "due_at=past", claimed + returned},
	row{"processed", leased + processed, unchanged},
)

var onlyProcessed = []row{
	{"processed", processed, returned},
	{"with outputs", processed + outputs, returned},
	{"unprocessed", unprocessed, unchanged},
	{"unknown", "", unchanged},
	{"another event", processed + unlisted, unchanged},
}

func heldAndFree(ifFree string) []row {
	return []row{
		{"a stored message", due + unlisted + "ordering_key=1", unchanged},
		{"behind the stored message", "order=1", unchanged},
		{"a blocking dead letter", blocking + unlisted + "ordering_key=3", unchanged},
		{"behind the blocking dead letter", "order=3", unchanged},
		{"a dead letter", dead + unlisted + "ordering_key=5", unchanged},
		{"behind the dead letter", "order=5", ifFree},
		{"the first of its key", "order=7", ifFree},
	}
}

// withHighSeqs numbers the messages above the series that PostgreSQL's test for held keys has as a hint for the planner.
func withHighSeqs(next action) action {
	return func(w *world) (store.Keys, error) {
		w.exec("ALTER TABLE {payloads} ALTER seq RESTART WITH 1000000")
		defer w.exec("ALTER TABLE {payloads} ALTER seq RESTART")

		w.arrange()

		return next(w)
	}
}

func claim(w *world, tx *store.Tx, e event) (bool, error) {
	return w.Claim(w.ctx, tx, e.arrival())
}

func claimBatch(w *world, tx *store.Tx) (store.Keys, error) {
	tx.Batch = true

	return w.ClaimBatch(w.ctx, tx, list(w, event.arrival))
}

// claimUnlessOccupied gives each event its own transaction, which MariaDB's statement needs.
func claimUnlessOccupied(w *world) (store.Keys, error) {
	keys := store.Keys{}

	for _, e := range w.listed() {
		require.OK(w.t, w.store.Write(w.ctx, func(tx *store.Tx) error {
			held, inClaim, err := w.store.PrepareClaim(w.ctx, []store.OrderingKey{e.order()}, nil, true)
			if err != nil || held[e.order()] {
				return err
			}

			arrival := e.arrival()
			if !inClaim {
				arrival.UnlessOccupied = 0
			}

			keys[e.key], err = w.Claim(w.ctx, tx, arrival)

			return err
		}))
	}

	return keys, nil
}

func isFree(w *world, tx *store.Tx, e event) (bool, error) {
	held, err := tx.FindOccupied(w.ctx, []store.OrderingKey{e.order()})

	return len(held) == 0, err
}

func areFree(w *world, tx *store.Tx) (store.Keys, error) {
	held, err := tx.FindOccupied(w.ctx, list(w, event.order))

	free := store.Keys{}
	for _, e := range w.listed() {
		free[e.key] = !held[e.order()]
	}

	return free, err
}

func claimLeased(w *world, tx *store.Tx, e event) (bool, error) {
	keys, err := w.ClaimLeased(w.ctx, tx, []store.Token{e.token()})

	return keys[e.key], err
}

func claimLeasedBatch(w *world, tx *store.Tx) (store.Keys, error) {
	tx.Batch = true

	return w.ClaimLeased(w.ctx, tx, list(w, event.token))
}

// claimAll commits a claim of all events, listed or not, and returns its stamp.
func claimAll(w *world) (stamp string) {
	var all []store.Event
	for _, e := range w.events {
		all = append(all, e.arrival())
	}

	require.OK(w.t, w.store.Write(w.ctx, func(tx *store.Tx) error {
		_, err := tx.MarkProcessed(w.ctx, all)
		stamp = tx.Stamp

		return err
	}))

	return stamp
}

func unclaim(stamp string) call {
	return func(w *world, tx *store.Tx) (store.Keys, error) { return nil, w.Unclaim(w.ctx, tx, stamp, w.keys()) }
}

func duplicates(w *world, tx *store.Tx) (store.Keys, error) {
	records, err := w.Duplicates(w.ctx, tx, w.keys())

	keys := store.Keys{}
	for _, e := range w.events {
		keys[e.key] = records[e.key].Processed
		require.Equal(w.t, "outputs", string(records[e.key].Outputs), e.state["messages"])
	}

	return keys, err
}

func compareFingerprints(w *world, tx *store.Tx) (store.Keys, error) {
	keys := w.keys()
	added, err := tx.MarkProcessed(w.ctx, []store.Event{{Key: keys[0], Fingerprint: 1}, {Key: keys[1], Fingerprint: 2}})
	require.OK(w.t, err)

	sightings, err := w.Processed(w.ctx, tx, keys)
	require.OK(w.t, err)
	require.Equal(w.t, "from Processed", sightings[keys[1]].Fingerprint, 2)

	sightings, err = w.Unfinished(w.ctx, tx, keys)
	require.OK(w.t, err)
	require.Equal(w.t, "from Unfinished", sightings[keys[1]].Fingerprint, 2)

	records, err := w.Duplicates(w.ctx, tx, keys)
	require.OK(w.t, err)
	require.Equal(w.t, "from Duplicates", records[keys[1]].Fingerprint, 2)

	for _, withOutputs := range []bool{false, true} {
		record, err := w.Record(w.ctx, tx, keys[1], withOutputs)
		require.OK(w.t, err)
		require.Equal(w.t, "from Record", record.Fingerprint, 2)
	}

	return added, nil
}
