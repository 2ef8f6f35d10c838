package contract_test

import (
	"math"
	"slices"

	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var ordering = []contract{
	{
		sentence: "gives the first message of a key its turn",
		when:     once(makeDue),
		rows: []row{
			{"of another key", stored + unlisted + "ordering_key=9", unchanged},
			{"dead", dead + "ordering_key=1", unchanged},
			{"dead again", dead + "ordering_key=1 requeued", unchanged},
			{"first", stored + "ordering_key=1", "due_at=now"},
			{"second", stored + "ordering_key=1", unchanged},
			{"delayed", stored + "ordering_key=3 not_before=future", "due_at=future"},
			{"leased", leased + "ordering_key=5", unchanged},
			{"behind the leased message", stored + "ordering_key=5", unchanged},
			{"blocking", blocking + "ordering_key=7", unchanged},
			{"blocked", stored + "ordering_key=7", unchanged},
		},
	},
	{
		sentence: "lets a requeued message go first, but not beside a leased message",
		when:     once(makeDue),
		rows: []row{
			{"of another key", stored + unlisted + "ordering_key=9 requeued", unchanged},
			{"older", stored + "ordering_key=1", unchanged},
			{"requeued", stored + "ordering_key=1 requeued", "due_at=now"},
			{"requeued second", stored + "ordering_key=1 requeued", unchanged},
			{"requeued before a leased message", stored + "ordering_key=3 requeued", unchanged},
			{"leased", leased + "ordering_key=3", unchanged},
			{"requeued and leased", leased + "ordering_key=5 requeued", unchanged},
			{"behind the requeued message", stored + "ordering_key=5", unchanged},
			{"blocking", blocking + "ordering_key=7", unchanged},
			{"requeued and blocked", stored + "ordering_key=7 requeued", unchanged},
		},
	},
	{
		sentence: "takes no bound from a requeued message",
		only:     testdb.Servers,
		when: once(func(w *world, tx *store.Tx) (store.Keys, error) {
			order, bounds := w.orderingKeys()
			found, err := w.MakeDue(w.ctx, tx, order, bounds)

			isBound := store.Keys{}
			for i, e := range w.events {
				isBound[e.key] = found[order[i]] != 0
			}

			return isBound, err
		}),
		rows: []row{
			{"first", stored + "ordering_key=1", "due_at=now" + returned},
			{"leased", leased + "ordering_key=3", returned},
			{"requeued", stored + "ordering_key=5 requeued", "due_at=now"},
			{"requeued and leased", leased + "ordering_key=7 requeued", unchanged},
		},
	},
	{
		sentence: "finds requeued messages before the bound",
		when: once(func(w *world, tx *store.Tx) (store.Keys, error) {
			_, err := w.MakeDue(w.ctx, tx, []store.OrderingKey{1, 3}, []int64{math.MaxInt32, math.MaxInt32})

			return nil, err
		}),
		rows: []row{
			{"requeued", stored + "ordering_key=1 requeued", "due_at=now"},
			{"before a leased message", stored + "ordering_key=3 requeued", unchanged},
			{"leased", leased + "ordering_key=3 requeued", unchanged},
		},
	},
	{
		sentence: "takes the turn only from a message that is not leased",
		when:     once(makeNotDue),
		rows: []row{
			{"of another key", due + unlisted + "ordering_key=9", unchanged},
			{"requeued", stored + "ordering_key=1 requeued", unchanged},
			{"due", due + "ordering_key=1", "due_at="},
			{"in its backoff", stored + "ordering_key=3 due_at=future", "due_at= not_before=future"},
			{"leased", leased + "ordering_key=5", unchanged},
		},
	},
	{
		sentence: "takes the turn from a requeued message before the bound",
		when: once(func(w *world, tx *store.Tx) (store.Keys, error) {
			return nil, w.MakeNotDue(w.ctx, tx, []store.OrderingKey{1}, []int64{math.MaxInt32})
		}),
		rows: []row{
			{"of another key", due + "ordering_key=9 requeued", unchanged},
			{"requeued", due + "ordering_key=1 requeued", "due_at="},
		},
	},
	{
		sentence: "lets only a dead letter block its key",
		when: once(func(w *world, tx *store.Tx) (store.Keys, error) {
			return nil, w.Block(w.ctx, tx, w.keys())
		}),
		rows: []row{
			{"dead", dead, "not_before=never"},
			{"retried", due, unchanged},
			{"another dead letter", dead + unlisted, unchanged},
		},
	},
	{
		sentence: "finds the ordering keys of messages",
		when: once(func(w *world, tx *store.Tx) (store.Keys, error) {
			order, err := w.OrderingKeys(w.ctx, tx, w.keys())
			require.Equal(w.t, "ordering keys", order, []store.OrderingKey{1})

			return nil, err
		}),
		rows: []row{
			{"ordered", due + "ordering_key=1", unchanged},
			{"not ordered", due, unchanged},
			{"another message", due + unlisted + "ordering_key=3", unchanged},
		},
	},
}

func (w *world) orderingKeys() (order []store.OrderingKey, bounds []int64) {
	order = slices.Compact(list(w, func(e event) store.OrderingKey { return store.OrderingKey(e.number("ordering_key")) }))

	return order, make([]int64, len(order))
}

func makeDue(w *world, tx *store.Tx) (store.Keys, error) {
	order, bounds := w.orderingKeys()
	_, err := w.MakeDue(w.ctx, tx, order, bounds)

	return nil, err
}

func makeNotDue(w *world, tx *store.Tx) (store.Keys, error) {
	order, bounds := w.orderingKeys()

	return nil, w.MakeNotDue(w.ctx, tx, order, bounds)
}
