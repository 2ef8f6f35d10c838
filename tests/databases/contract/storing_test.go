package contract_test

import (
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

const fresh = " message=new queue=mine attempts=0 "

var storing = []contract{
	{
		sentence: "records only new events",
		when:     once(storeEvents),
		rows: []row{
			{"new", "", recorded},
			{"processed", processed, unchanged},
			{"unprocessed", unprocessed, unchanged},
			{"another event", processed + unlisted, unchanged},
		},
	},
	{
		sentence: "finds the events whose messages must be stored again",
		when: once(func(w *world, tx *store.Tx) (store.Keys, error) {
			return matches(w.Unfinished(w.ctx, tx, w.keys()))
		}),
		rows: []row{
			{"an orphan", unprocessed, returned},
			{"with outputs", processed + outputs, returned},
			{"processed", processed, unchanged},
			{"stored", due, unchanged},
			{"another orphan", unprocessed + unlisted, unchanged},
		},
	},
	{
		sentence: "stores a message once",
		when: once(func(w *world, tx *store.Tx) (store.Keys, error) {
			_, err := w.StoreMessages(w.ctx, tx, mine, newLease, []byte("new"), list(w, event.message))

			return nil, err
		}),
		rows: []row{
			{"plain", unprocessed, fresh + "due_at=now"},
			{"leased", unprocessed + "as=leased", fresh + "due_at=later owner=mine lease=2 attempts=1"},
			{"delayed", unprocessed + "as=delayed", fresh + "due_at=future not_before=future"},
			{"refused", unprocessed + "as=refused", fresh + "dead_at=now rejected last_error=refused"},
			{"ordered", unprocessed + "order=1", fresh + "ordering_key=1"},
			{"already stored", leased + "as=leased", unchanged},
		},
	},
	{
		sentence: "tells whether a message is stored",
		when: once(each(func(w *world, tx *store.Tx, e event) (bool, error) {
			return w.HasMessage(w.ctx, tx, e.key, false)
		})),
		rows: []row{
			{"stored", due, returned},
			{"an orphan", unprocessed, unchanged},
		},
	},
}

func storeEvents(w *world, tx *store.Tx) (store.Keys, error) {
	return w.StoreEvents(w.ctx, tx, list(w, event.arrival))
}

func (e event) message() queue.Message {
	m := queue.Message{Key: e.key, OrderingKey: e.order(), Size: len("new")}

	switch e.state["as"] {
	case "leased":
		m.Leased = true
	case "delayed":
		m.Delay = time.Hour
	case "refused":
		m.Refused = "refused"
	}

	return m
}
