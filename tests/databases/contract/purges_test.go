package contract_test

import (
	"maps"
	"slices"

	"github.com/watermill-inbox/inbox/internal/engines/postgres"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var purges = []contract{
	{
		sentence: "purges only finished events that have expired",
		when:     once(purge),
		rows:     append(retained("", deleted), row{"another event", processed + outputs + step + unlisted, unchanged}),
	},
	{
		sentence: "purges only finished events that have expired, by time",
		when:     once(purgeByTime),
		rows:     append(retained(untimed, deleted), row{"with a time in its key", processed + outputs + step, unchanged}),
	},
	{
		sentence: "purges an event, but not its steps",
		when: once(func(w *world, tx *store.Tx) (store.Keys, error) {
			_, err := w.Purge(w.ctx, tx, w.keys(), w.cutoff(), store.WithoutSteps)

			return nil, err
		}),
		rows: retained("", deleted+step),
	},
	{
		sentence: "finds expired events after a key",
		when:     once(scanByKey),
		rows: slices.Concat(
			[]row{{"at the position", processed, unchanged}, {"without a time", processed + untimed, unchanged}},
			retained("", returned),
		),
	},
	{
		sentence: "finds expired events after a time",
		when: once(func(w *world, tx *store.Tx) (store.Keys, error) {
			return scanByTime(w, tx, afterFirst(w))
		}),
		rows: []row{
			{"at the position", processed + untimed + "processed_at=earlier", unchanged},
			{"next", processed + untimed, returned},
			{"with a time in its key", processed, unchanged},
			{"before the position", processed + untimed + "processed_at=earliest", unchanged},
			{"recent", processed + untimed + "processed_at=now", unchanged},
		},
	},
	{
		sentence: "purges one page by time",
		only:     testdb.Postgres,
		when: once(func(w *world, tx *store.Tx) (store.Keys, error) {
			_, err := postgres.Engine{}.PurgeByTime(w.ctx, tx, w.store.Tables.Ledger, w.cutoff(), afterFirst(w), 1)

			return nil, err
		}),
		rows: []row{
			{"at the position", processed + untimed + "processed_at=earlier", unchanged},
			{"next", processed + untimed, deleted},
			{"with a time in its key", processed, unchanged},
			{"on the next page", processed + untimed, unchanged},
		},
	},
	{
		sentence: "purges only old steps without an event",
		when: once(func(w *world, tx *store.Tx) (store.Keys, error) {
			_, err := w.PurgeSteps(w.ctx, tx, w.cutoff(), 100)

			return nil, err
		}),
		rows: []row{
			{"old", step, noStep},
			{"recent", step + "made_at=now", unchanged},
			{"of an unfinished event", due + step, unchanged},
			{"of a processed event", processed + step, unchanged},
		},
	},
}

func retained(key, ifExpired string) []row {
	data := key + outputs + step

	return []row{
		{"expired", data + processed, ifExpired},
		{"recent", data + processed + "processed_at=now", unchanged},
		{"unprocessed", data + unprocessed, unchanged},
		{"dead", data + dead, unchanged},
		{"with a stored message", data + processed + due, unchanged},
		{"with waiting outputs", data + processed + waiting, unchanged},
	}
}

func purge(w *world, tx *store.Tx) (store.Keys, error) {
	_, err := w.Purge(w.ctx, tx, w.keys(), w.cutoff(), store.WithSteps)

	return nil, err
}

func purgeByTime(w *world, tx *store.Tx) (store.Keys, error) {
	if purger, ok := w.engine.(store.TimePurger); ok {
		_, err := purger.PurgeByTime(w.ctx, tx, w.store.Tables.Ledger, w.cutoff(), store.Position{}, 100)

		return nil, err
	}

	found, err := scanByTime(w, tx, store.Position{})
	if err == nil {
		_, err = w.Purge(w.ctx, tx, slices.Collect(maps.Keys(found)), w.cutoff(), store.WithSteps)
	}

	return nil, err
}

func scanByKey(w *world, tx *store.Tx) (store.Keys, error) {
	found, err := w.ScanExpiredByKey(w.ctx, tx, w.store.Tables.Ledger, w.cutoff(), w.events[0].key, 100)

	keys := store.Keys{}
	for _, e := range found {
		keys[e.Key] = e.Expired
	}

	return keys, err
}

func scanByTime(w *world, tx *store.Tx, after store.Position) (store.Keys, error) {
	found, err := w.ScanExpiredByTime(w.ctx, tx, w.store.Tables.Ledger, w.cutoff(), after, 100)

	keys := store.Keys{}
	for _, p := range found {
		keys[p.Key] = true
	}

	return keys, err
}

// afterFirst has the time of receipt in Seq, by which MySQL breaks ties.
func afterFirst(w *world) store.Position {
	return store.Position{At: w.micros("earlier"), Seq: int64(w.micros("earlier")), Key: w.events[0].key}
}
