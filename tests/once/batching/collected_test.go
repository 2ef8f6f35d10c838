package batching_test

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// collector is a station whose handler gets many messages at once.
type collector struct {
	*station

	mu    sync.Mutex
	calls [][]string // ids of each call
	fails func(call int, msgs []*message.Message, tx *sql.Tx) error
}

func newCollector(t *testing.T, db *testdb.DB, opts ...inbox.Option) *collector {
	t.Helper()

	c := &collector{station: newStation(t, db, opts...)}
	collect := inbox.Batch(c.handle)
	c.mw = c.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		if gateOf(msg.Context()) != nil {
			return c.station.handle(msg)
		}

		return nil, collect(msg)
	})

	return c
}

func (c *collector) handle(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error {
	ids := make([]string, len(msgs))

	for i, msg := range msgs {
		ev, ok := inbox.EventFromContext(msg.Context())
		if !ok {
			return errors.New("a message has no event")
		}

		if lent, _ := inbox.TxFromContext(msg.Context()); lent != tx {
			return errors.New("a message has another transaction")
		}

		ids[i] = ev.ID
		if err := c.db.WriteEffect(ctx, tx, ev.ID); err != nil {
			return err
		}
	}

	c.mu.Lock()
	slices.Sort(ids)
	c.calls = append(c.calls, ids)
	call := len(c.calls)
	c.mu.Unlock()

	if c.fails == nil {
		return nil
	}

	return c.fails(call, msgs, tx)
}

// has returns a failure for calls with this event.
func has(id string, fail func() error) func(int, []*message.Message, *sql.Tx) error {
	return func(_ int, msgs []*message.Message, _ *sql.Tx) error {
		if slices.ContainsFunc(msgs, func(msg *message.Message) bool { return msg.UUID == id }) {
			return fail()
		}

		return nil
	}
}

// watermill 439, 586
func TestHandlersForManyMessages(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "get all of a transaction in one call, and duplicates not at all", func(t *testing.T, db *testdb.DB) {
		c := newCollector(t, db)
		requireOK(t, c.together(t, deliveries("e1", "e2", "e1", "e3")...))
		requireOK(t, c.together(t, deliveries("e2", "e4", "e5")...))
		require.Equal(t, "calls", c.calls, [][]string{{"e1", "e2", "e3"}, {"e4", "e5"}})
		db.RequireOnce(t, "e1", "e2", "e3", "e4", "e5")
	})

	testdb.ForEachDialect(t, "get a single message without batching", func(t *testing.T, db *testdb.DB) {
		c := newCollector(t, db, inbox.WithBatching(1))
		requireOK(t, []result{c.deliver(delivery("e1")), c.deliver(delivery("e1")), c.deliver(delivery("e2"))})
		require.Equal(t, "calls", c.calls, [][]string{{"e1"}, {"e2"}})
		db.RequireOnce(t, "e1", "e2")
	})

	for name, fail := range map[string]func() error{"an error": func() error { return errBroken }, "a panic": func() error { panic("oops") }} {
		testdb.ForEachDialect(t, "fail with "+name+" only for the message that causes it", func(t *testing.T, db *testdb.DB) {
			c := newCollector(t, db)
			c.fails = has("e2", fail)
			results := c.together(t, deliveries("e1", "e2", "e3")...)
			requireOK(t, []result{results[0], results[2]})
			require.Equal(t, "e2 fails", results[1].err != nil || results[1].panicked != nil, true)
			db.RequireOnce(t, "e1", "e3")
		})
	}

	testdb.ForEachDialect(t, "may change their messages, and get them unchanged when they are called again", func(t *testing.T, db *testdb.DB) {
		c := newCollector(t, db)
		c.fails = func(call int, msgs []*message.Message, tx *sql.Tx) error {
			err := has("e2", func() error { return errBroken })(call, msgs, tx)

			for _, msg := range msgs {
				require.Equal(t, "payload", string(msg.Payload), "payload of "+msg.UUID)
				msg.Payload, msg.UUID = []byte("spoilt"), "another"
				msg.Metadata.Set("event_id", "another")
			}

			return err
		}

		results := c.together(t, deliveries("e1", "e2", "e3")...)
		requireOK(t, []result{results[0], results[2]})
		require.ErrorIs(t, results[1].err, errBroken)
		db.RequireOnce(t, "e1", "e3")
	})

	testdb.ForEachDialect(t, "may end the transaction, and every event still has one effect", func(t *testing.T, db *testdb.DB) {
		for name, end := range endings {
			c := newCollector(t, db)
			c.fails = func(call int, _ []*message.Message, tx *sql.Tx) error {
				if call == 1 {
					return end(tx)
				}

				return nil
			}
			ids := []string{name + "1", name + "2", name + "3"}
			requireOK(t, c.together(t, deliveries(ids...)...))
			requireOK(t, c.together(t, deliveries(ids...)...))

			for _, id := range ids {
				require.Equal(t, "effects of "+id, db.Effects(t)[id], 1)
			}
		}
	})

	testdb.ForEachDialect(t, "lose no event if another handler of the batch ends the transaction", func(t *testing.T, db *testdb.DB) {
		for name, end := range endings {
			c := newCollector(t, db)
			collect := c.mw

			var ended atomic.Bool

			c.mw = c.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				if msg.UUID == name+"2" && !ended.Swap(true) {
					require.OK(t, effect(db, msg))

					tx, _ := inbox.TxFromContext(msg.Context())
					requireEnded(t, db, end(tx))

					return nil, errBroken
				}

				return collect(msg)
			})
			ids := []string{name + "1", name + "2", name + "3"}
			c.together(t, deliveries(ids...)...)
			requireOK(t, c.together(t, deliveries(ids...)...))

			for i, want := range []int{1, effectsAfterFailure(db, name), 1} {
				require.Equal(t, "effects of "+ids[i], db.Effects(t)[ids[i]], want)
			}
		}
	})

	testdb.ForEachDialect(t, "keep their messages to themselves if they take too long", func(t *testing.T, db *testdb.DB) {
		c := newCollector(t, db)
		c.fails = func(call int, msgs []*message.Message, tx *sql.Tx) error {
			if call > 1 {
				return nil
			}

			for range 70 { // it takes seven seconds, whatever becomes of its context
				for _, msg := range msgs {
					if lent, _ := inbox.TxFromContext(msg.Context()); lent != tx {
						return errors.New("a message has another transaction")
					}
				}

				time.Sleep(100 * time.Millisecond)
			}

			return nil
		}
		requireOK(t, c.together(t, deliveries("e1", "e2", "e3")...))
		require.Equal(t, "calls", len(c.calls), 4)
		db.RequireOnce(t, "e1", "e2", "e3")
	})

	testdb.ForEachDialect(t, "can register AfterCommit functions for each message", func(t *testing.T, db *testdb.DB) {
		var committed running.List[string]

		c := newCollector(t, db)
		c.fails = func(_ int, msgs []*message.Message, _ *sql.Tx) error {
			for _, msg := range msgs {
				inbox.AfterCommit(msg.Context(), func(context.Context) { committed.Add(msg.UUID) })
			}

			return nil
		}
		requireOK(t, c.together(t, deliveries("e1", "e2", "e3")...))
		require.Equal(t, "committed", slices.Sorted(slices.Values(committed.All())), []string{"e1", "e2", "e3"})
	})

	testdb.ForEachDialect(t, "handle a thousand messages of which one is bad", func(t *testing.T, db *testdb.DB) {
		ids := numbered(1000)
		c := newCollector(t, db, inbox.WithBatching(1000))
		c.fails = has("e500", func() error { return errBroken })
		results := c.together(t, deliveries(ids...)...)
		require.ErrorIs(t, results[499].err, errBroken)
		db.RequireOnce(t, slices.DeleteFunc(ids, func(id string) bool { return id == "e500" })...)
	})

	t.Run("without a function fail with an error", func(t *testing.T) {
		t.Parallel()
		require.ErrorNames(t, inbox.Batch(nil)(delivery("e1")), "Batch")
	})
}
