package contract_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/engines/postgres"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// period has the events with ordinary keys; see keyRanges.
var period = store.Partition{Bounded: true, Name: "inbox_p_period", From: identity.Key{0x10}, To: identity.Key{0x11}}

var partitions = []contract{
	{
		sentence: "empties an expired partition, and deletes its outputs",
		when:     emptyPartition(0, ""),
		rows: []row{
			{"expired", processed + outputs, deleted},
			{"before the period", due + waiting + "key=lower", unchanged},
			{"after the period", due + waiting + "key=higher", unchanged},
		},
	},
	{sentence: "keeps a partition with an unprocessed event", when: emptyPartition(0, ""), rows: keptBy(unprocessed)},
	{sentence: "keeps a partition with a recent event", when: emptyPartition(0, ""), rows: keptBy(processed + "processed_at=now")},
	{sentence: "keeps a partition with a stored message", when: emptyPartition(0, ""), rows: keptBy(processed + due)},
	{sentence: "keeps a partition with waiting outputs", when: emptyPartition(0, ""), rows: keptBy(processed + waiting)},
	{
		sentence: "keeps a partition that gets an event before it is locked",
		when:     emptyPartition(2, unprocessed),
		rows: []row{
			{"late", "", unprocessed},
			{"expired", processed + outputs, unchanged},
		},
	},
	{
		sentence: "keeps a partition whose new event is not committed yet",
		when: func(w *world) (store.Keys, error) {
			w.attach(period.Range)

			return w.race(w.recordFirst(unprocessed), func(w *world) (store.Keys, error) {
				_, err := postgres.Engine{}.EmptyPartition(w.ctx, w.runWithArrival(0, ""), period, w.cutoff())

				return nil, err
			})
		},
		rows: []row{
			{"late", "", unprocessed},
			{"expired", processed, unchanged},
		},
	},
	{
		sentence: "keeps the outputs of an event that is processed again",
		when:     emptyPartition(3, unprocessed+claimed),
		rows: []row{
			{"processed again", processed + outputs, claimed},
			{"expired", processed + outputs, deleted},
		},
	},
	{
		sentence: "keeps outputs that are being replaced",
		when: func(w *world) (store.Keys, error) {
			w.attach(period.Range)

			other := w.begin(w.update("outputs", "stamp=2"))
			_, err := postgres.Engine{}.EmptyPartition(w.ctx, w.runWithArrival(0, ""), period, w.cutoff())

			return nil, errors.Join(err, other.Commit())
		},
		rows: []row{
			{"being replaced", outputs + busy, "stamp=2"},
			{"orphaned", outputs, noOutputs},
		},
	},
	{
		sentence: "drops an empty partition",
		when:     dropPartition(0, true),
		rows: []row{
			{"after the period", processed + "key=higher", unchanged},
		},
	},
	{
		sentence: "drops no partition with an event",
		when:     dropPartition(0, false),
		rows: []row{
			{"expired", processed, unchanged},
		},
	},
	{
		sentence: "drops no partition that gets an event before it is locked",
		when:     dropPartition(2, false),
		rows: []row{
			{"late", "", processed},
		},
	},
	{
		sentence: "locks the ledger before the partition that it drops, as consumers do",
		when:     dropBesideConsumer,
		rows: []row{
			{"late", "", processed},
		},
	},
	{
		sentence: "purges no event at the same address of another partition",
		when: func(w *world) (store.Keys, error) {
			w.attach(
				store.Range{Name: "inbox_p_a", From: identity.Key{0x90}, To: identity.Key{0x91}},
				store.Range{Name: "inbox_p_b", From: identity.Key{0xa0}, To: identity.Key{0xa1}},
			)

			return once(purgeByTime)(w)
		},
		rows: []row{
			{"expired", processed + untimed, deleted},
			{"unprocessed", unprocessed + "key=highest", unchanged},
		},
	},
}

func keptBy(given string) []row {
	return []row{{"needed", given, unchanged}, {"expired", processed + outputs, unchanged}}
}

// attach gives ranges new partitions, and arranges the events in them.
func (w *world) attach(ranges ...store.Range) {
	w.exec("DELETE FROM {ledger}")

	for _, r := range ranges {
		w.exec(fmt.Sprintf("DROP TABLE IF EXISTS %[1]s; CREATE TABLE %[1]s PARTITION OF {ledger} FOR VALUES FROM ('%[2]s') TO ('%[3]s')",
			w.db.Table(r.Name), r.From, r.To))
	}

	w.arrange()
}

// runWithArrival records the first event before the nth transaction, or never if n is 0. It ignores the limits, which a busy machine misses.
func (w *world) runWithArrival(n int, words string) store.Run {
	return func(ctx context.Context, _ store.Limits, fn func(tx *store.Tx) error) error {
		n--
		if n == 0 {
			w.exec(w.recordFirst(words))
		}

		return w.store.Write(ctx, fn)
	}
}

func emptyPartition(arrivalBefore int, arrival string) action {
	return func(w *world) (store.Keys, error) {
		w.attach(period.Range)
		_, err := postgres.Engine{}.EmptyPartition(w.ctx, w.runWithArrival(arrivalBefore, arrival), period, w.cutoff())

		return nil, err
	}
}

func dropPartition(arrivalBefore int, wantDropped bool) action {
	return func(w *world) (store.Keys, error) {
		w.attach(period.Range)
		err := postgres.Engine{}.DropPartition(w.ctx, w.runWithArrival(arrivalBefore, processed), period)
		dropped := w.db.Int(w.t, "SELECT count(to_regclass($1))", w.db.Table(period.Name)) == 0
		require.Equal(w.t, "dropped", dropped, wantDropped)

		return nil, err
	}
}

func dropBesideConsumer(w *world) (store.Keys, error) {
	w.attach(period.Range)

	consumer := w.begin("LOCK TABLE ONLY {ledger} IN ROW EXCLUSIVE MODE")
	defer func() { _ = consumer.Rollback() }()

	done := running.Go(func() error { return postgres.Engine{}.DropPartition(w.ctx, w.runWithArrival(0, ""), period) })

	w.db.AwaitLock(w.t, "LOCK%"+w.db.Schema+"%")

	_, err := consumer.Exec(w.sql(w.recordFirst(processed)))
	require.OK(w.t, err)
	require.OK(w.t, consumer.Commit())

	return nil, <-done
}
