package conformance_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Some subscribers deliver the very same message again, as do Retry, watermill-kafka and watermill-sql. So if a handler
// changes a message, it must still be the same event at the next delivery.
func TestBorrowedMessage(t *testing.T) {
	t.Parallel()

	spoil := func(msg *message.Message) {
		msg.UUID = watermill.NewUUID()
		msg.Metadata.Set("event_id", "another")
		msg.Metadata.Set("event_source", "another")
		msg.Payload = append([]byte("spoilt "), msg.Payload...)
	}

	for name, failure := range map[string]error{"fails": errors.New("failed"), "succeeds": nil} {
		testdb.ForEach(t, testdb.All, "stays the same event when a handler changes it and "+name, func(t *testing.T, db *testdb.DB) {
			ib, w := newInbox(t, db), newWorker(db)
			w.then = func(run int, msg *message.Message) ([]*message.Message, error) {
				require.Equal(t, "payload", string(msg.Payload), "payload of e1")
				spoil(msg)

				if run == 1 {
					return nil, failure
				}

				return nil, nil
			}

			msg := delivery("e1")
			want := msg.Copy()

			for range 3 {
				_, err := deliver(ib, w.handle, msg)
				if err != nil {
					require.ErrorIs(t, err, failure)
				}

				require.Equal(t, "message is as it was", msg.Equals(want), true)
			}

			db.RequireOnce(t, "e1")
			requireRecorded(t, db, 1)
		})
	}

	testdb.ForEach(t, testdb.Postgres, "is restored before an attempt is repeated", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), newWorker(db)
		w.then = func(run int, msg *message.Message) ([]*message.Message, error) {
			require.Equal(t, "payload", string(msg.Payload), "payload of e1")
			spoil(msg)

			if run == 1 {
				return nil, raise(msg, "40001")
			}

			return nil, nil
		}

		deliverOK(t, ib, w.handle, delivery("e1"))
		w.requireRuns(t, 2)
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.All, "can be changed and returned as an output", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), newWorker(db)
		w.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			msg.UUID = "changed"
			msg.Payload = []byte("changed")
			msg.Metadata.Set("changed", "yes")

			return []*message.Message{msg}, nil
		}

		msg := delivery("e1")

		first := deliverOK(t, ib, w.handle, msg)

		again := deliverOK(t, ib, w.handle, msg)

		want := message.NewMessage("changed", []byte("changed"))
		want.Metadata.Set("changed", "yes")

		for _, outputs := range [][]*message.Message{first, again} {
			require.Equal(t, "outputs", len(outputs), 1)
			require.Equal(t, "output is what the handler made of it", outputs[0].Equals(want), true)
		}

		w.requireRuns(t, 1)
	})

	testdb.ForEach(t, testdb.All, "acked as a loop's variable by a handler that fails is reported as lost", func(t *testing.T, db *testdb.DB) {
		logger := fixture.NewLog()
		ib, failure := newInbox(t, db, inbox.WithLogger(logger)), errors.New("failed")

		first := delivery("e1")
		_, err := deliver(ib, func(*message.Message) ([]*message.Message, error) {
			first.Ack()

			return nil, failure
		}, first)
		require.ErrorIs(t, err, failure)
		require.Equal(t, "reports", len(logger.Warnings("lost-after-ack")), 1)

		recovered(func() {
			second := delivery("e2")
			_, _ = deliver(ib, func(*message.Message) ([]*message.Message, error) {
				second.Ack()
				panic("oops")
			}, second)
		})
		require.Equal(t, "reports", len(logger.Warnings("lost-after-ack")), 2)
	})
}

func TestAcksBeforeTheCommitAreWarnedOfOnce(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "if the inbox cannot hold them back", func(t *testing.T, db *testdb.DB) {
		logger := fixture.NewLog()
		ib, w := newInbox(t, db, inbox.WithLogger(logger)), newWorker(db)

		deliverOK(t, ib, middleware.InstantAck(w.handle), delivery("e1"))
		require.Equal(t, "warnings", len(logger.Warnings("early-ack")), 0)

		for _, id := range []string{"e2", "e3"} {
			original := delivery(id)
			deliverOK(t, ib, func(msg *message.Message) ([]*message.Message, error) {
				original.Ack()

				return w.handle(msg)
			}, original)
		}

		require.Equal(t, "warnings", len(logger.Warnings("early-ack")), 1)
		db.RequireOnce(t, "e1", "e2", "e3")
	})
}

func TestOutputsWithOneEventIDAreWarnedOfOnce(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "copies of the incoming message", func(t *testing.T, db *testdb.DB) {
		logger := fixture.NewLog()
		ib := newInbox(t, db, inbox.WithLogger(logger))

		split := func(msg *message.Message) ([]*message.Message, error) {
			first, second := msg.Copy(), msg.Copy()
			first.UUID, second.UUID = watermill.NewUUID(), watermill.NewUUID()

			return []*message.Message{first, second}, nil
		}

		for _, id := range []string{"e1", "e2"} {
			outputs := deliverOK(t, ib, split, delivery(id))
			require.Equal(t, "outputs", len(outputs), 2)
		}

		require.Equal(t, "warnings", len(logger.Warnings("event id")), 0) // only their UUIDs identify them

		for _, id := range []string{"e3", "e4"} {
			msg := delivery(id)
			msg.Metadata.Set("event_id", id)

			outputs := deliverOK(t, ib, split, msg)
			require.Equal(t, "outputs", len(outputs), 2)
		}

		require.Equal(t, "warnings", len(logger.Warnings("event id")), 1)
	})
}

func TestInTxThatIsStillRunningIsNotCommitted(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "when the handler returns", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db)
		written, returned := make(chan struct{}), make(chan struct{})

		_, err := deliver(ib, func(msg *message.Message) ([]*message.Message, error) {
			go func() {
				defer close(returned)

				_ = inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
					err := db.WriteEffect(context.Background(), tx, "half")

					close(written)
					<-t.Context().Done()

					return err
				})
			}()

			<-written

			return nil, nil
		}, delivery("e1"))
		require.ErrorNames(t, err, "InTx")
		db.RequireOnce(t)
		requireRecorded(t, db, 0)

		t.Cleanup(func() { <-returned })
	})
}
