package conformance_test

import (
	"context"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// returning returns a worker that returns these messages in every run.
func returning(db *testdb.DB, outputs ...*message.Message) *worker {
	w := newWorker(db)
	w.then = func(int, *message.Message) ([]*message.Message, error) { return outputs, nil }

	return w
}

func requireSameMessages(t testing.TB, got, want []*message.Message) {
	t.Helper()
	require.Equal(t, "uuids", running.UUIDs(got), running.UUIDs(want))

	for i := range want {
		require.Equal(t, "payload of "+want[i].UUID, string(got[i].Payload), string(want[i].Payload))

		if !maps.Equal(got[i].Metadata, want[i].Metadata) {
			t.Errorf("metadata of %s: got %q, want %q", want[i].UUID, got[i].Metadata, want[i].Metadata)
		}
	}
}

func TestOutputs(t *testing.T) {
	t.Parallel()

	odd := []*message.Message{
		{UUID: "plain", Metadata: message.Metadata{"a": "1", "b": "2"}, Payload: []byte(`{"n":1}`)},
		{UUID: "", Metadata: message.Metadata{"uuid": "empty"}, Payload: []byte("x")},
		{UUID: "nul", Metadata: message.Metadata{"k\x00": "v\x00v", "": "empty key", "empty value": ""}, Payload: []byte("a\x00b")},
		{UUID: "invalid \xff\xfe UTF-8", Metadata: message.Metadata{"\xc3\x28": "\xff"}, Payload: []byte{0xff, 0x00, 0xc0}},
		{UUID: "no payload", Metadata: message.Metadata{"a": "1"}},
		{UUID: "no metadata", Payload: []byte("x")},
		{UUID: "large", Metadata: message.Metadata{"a": strings.Repeat("ü", 1<<16)}, Payload: []byte(strings.Repeat("\x00\\'\"", 1<<18))},
	}

	testdb.ForEach(t, testdb.All, "are replayed byte for byte in order and the handler is not run", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), returning(db, odd...)

		for range 4 {
			outputs := deliverOK(t, ib, w.handle, delivery("e1"))
			requireSameMessages(t, outputs, odd)
		}

		w.requireRuns(t, 1)
		db.RequireOnce(t, "e1")
	})

	for mode, opts := range map[string][]inbox.Option{"": nil, " in a batch": {inbox.WithBatching(10)}} {
		// On SQLite, nobody can write while a transaction of the inbox reads.
		testdb.ForEach(t, testdb.Postgres, "are new if the event is purged between any two statements of its duplicate"+mode, func(t *testing.T, db *testdb.DB) {
			watched, spy := spied(t, db)
			ib, purging := newInbox(t, watched, opts...), newInbox(t, db)
			handle := ib.Middleware(returning(watched, delivery("output")).handle)
			deliverTwo := func() { // so that there is a batch
				for _, done := range []<-chan result{deliverTo(handle, delivery("e1")), deliverTo(handle, delivery("e2"))} {
					r := <-done
					require.OK(t, r.err)
					require.Equal(t, "outputs", running.UUIDs(r.outputs), []string{"output"})
				}
			}

			deliverTwo()

			for at, purged := 0, true; purged; at++ {
				var sent atomic.Int64

				purged = false
				spy.before = func(string) {
					if sent.Add(1) == int64(at+1) {
						ctx, cancel := context.WithTimeout(context.Background(), time.Second) // in case this transaction has written the row
						defer cancel()

						_, _ = purging.Forget(ctx, inbox.Event{Consumer: billing, ID: "e1"})
						purged = true
					}
				}

				deliverTwo()

				spy.before = nil
			}
		})
	}

	testdb.ForEach(t, testdb.All, "are kept separately for each event and consumer", func(t *testing.T, db *testdb.DB) {
		of := func(name string) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				return message.Messages{delivery(name + msg.UUID)}, nil
			}
		}

		for range 3 {
			for _, name := range []string{"a", "b"} {
				for _, id := range []string{"1", "2"} {
					outputs := deliverOK(t, newInbox(t, db, fixture.Consumer(name)), of(name), delivery(id))
					require.Equal(t, "outputs", running.UUIDs(outputs), []string{name + id})
				}
			}
		}
	})

	// MassTransit 3791, 4990
	testdb.ForEach(t, testdb.All, "whose publishing fails after the commit are published once, by the redelivery", func(t *testing.T, db *testdb.DB) {
		ib, s, w := db.New(t), newStation(t), newWorker(db)
		w.then = func(int, *message.Message) ([]*message.Message, error) {
			return message.Messages{message.NewMessage(watermill.NewUUID(), []byte("1")), message.NewMessage(watermill.NewUUID(), []byte("2"))}, nil
		}

		publisher := s.flaky(3)
		s.AddMiddleware(ib.Middleware)
		s.AddHandler("billing", "orders", s.pubsub, "invoices", publisher, w.handle)
		invoices := s.collect(t, "invoices")
		s.start(t)

		s.publish(t, "orders", delivery("e1"))
		first := invoices()
		require.Equal(t, "number of outputs", len(first), 2)

		s.publish(t, "orders", delivery("e1"))
		requireSameMessages(t, invoices(), first)

		require.Eventually(t, "the outputs are deleted", func() bool { return db.Count(t, "inbox_outputs") == 0 })

		outputs := deliverOK(t, newInbox(t, db, fixture.Source("orders")), w.handle, delivery("e1"))
		require.Equal(t, "outputs in another process", len(outputs), 0)
		w.requireRuns(t, 1)
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.All, "are also returned to concurrent duplicates", func(t *testing.T, db *testdb.DB) {
		db, spy := spied(t, db)
		ib, first := newInbox(t, db), newGate(db)
		first.outputs = message.Messages{delivery("o1")}

		first.enter(t, ib)

		secondDone := deliverAsync(ib, first.handle, delivery("e1"))
		awaitClaim(t, db, spy, 1)

		first.leave <- nil

		for _, done := range []<-chan result{first.done, secondDone} {
			r := require.Await(t, "a delivery", done)
			require.OK(t, r.err)
			require.Equal(t, "outputs", running.UUIDs(r.outputs), []string{"o1"})
		}

		first.requireRuns(t, 1)
	})

	testdb.ForEach(t, testdb.All, "that contain nil are an error, and a redelivery runs the handler", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), newWorker(db)
		w.then = func(run int, _ *message.Message) ([]*message.Message, error) {
			if run == 1 {
				return message.Messages{delivery("o1"), nil}, nil
			}

			return message.Messages{delivery("o1")}, nil
		}

		_, err := deliver(ib, w.handle, delivery("e1"))
		require.ErrorNames(t, err, "nil")
		db.RequireOnce(t)
		requireStoredOutputs(t, db, 0)

		outputs := deliverOK(t, ib, w.handle, delivery("e1"))
		require.Equal(t, "outputs", running.UUIDs(outputs), []string{"o1"})
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.All, "that are an empty list store nothing", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), returning(db, message.Messages{}...)

		for range 2 {
			outputs := deliverOK(t, ib, w.handle, delivery("e1"))
			require.Equal(t, "outputs", len(outputs), 0)
		}

		requireStoredOutputs(t, db, 0)
	})

	for name, opts := range map[string][]inbox.Option{"": nil, " with WithTxTimeout": {inbox.WithTxTimeout(require.Patience)}} {
		testdb.ForEach(t, testdb.All, "of a passthrough handler are the incoming message"+name, func(t *testing.T, db *testdb.DB) {
			ib, s := db.New(t, opts...), newStation(t)
			publisher := s.flaky(1)
			s.AddMiddleware(ib.Middleware)
			s.AddHandler("copy", "in", s.pubsub, "out", publisher, message.PassthroughHandler)
			out := s.collect(t, "out")
			s.start(t)

			for range 2 {
				msg := delivery("e1")
				msg.Metadata.Set("k", "v")
				s.publish(t, "in", msg)
			}

			require.Equal(t, "published", running.UUIDs(out()), []string{"e1"})
			require.Equal(t, "metadata", out()[0].Metadata, message.Metadata{"k": "v"})
			require.Equal(t, "payload", string(out()[0].Payload), "payload of e1")
		})

		testdb.ForEach(t, testdb.All, "made with the handler's context can be published after it"+name, func(t *testing.T, db *testdb.DB) {
			type key struct{}

			msg := deliveryWith(context.WithValue(context.Background(), key{}, "kept"), "e1")

			outputs := deliverOK(t, newInbox(t, db, opts...), func(msg *message.Message) ([]*message.Message, error) {
				return message.Messages{message.NewMessageWithContext(msg.Context(), "o1", nil)}, nil
			}, msg)

			ctx := outputs[0].Context()
			require.OK(t, ctx.Err())
			require.Equal(t, "value", ctx.Value(key{}), any("kept"))

			_, bounded := ctx.Deadline()
			_, inTx := inbox.TxFromContext(ctx)

			require.Equal(t, "the output is bound to the transaction's deadline", bounded, false)
			require.Equal(t, "the output carries a transaction that is over", inTx, false)
		})
	}
}
