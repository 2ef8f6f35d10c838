package stored_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// An event with outputs that comes again is stored to publish them. Its record may be purged at the same moment.
func TestAStoredMessageWhoseRecordIsGone(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "is handled once, as a new event", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		msg := p.receive(t, "e1")
		db.Exec(t, "DELETE FROM "+db.Table("inbox"))
		require.OK(t, write(db, msg, nil))
		require.ErrorNames(t, write(db, msg, nil), "second InTx")
		msg.Ack()
		db.RequireOnce(t, "e1")
		db.AwaitEmptyQueue(t)
	}))

	testdb.ForEachDialect(t, "is a dead letter if it fails", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithMaxAttempts(1))
		msg := p.receive(t, "e1")
		db.Exec(t, "DELETE FROM "+db.Table("inbox"))
		require.ErrorIs(t, write(db, msg, errBroken), errBroken)
		msg.Nack()
		require.Eventually(t, "it is dead", func() bool {
			return db.Int(t, "SELECT count(*) FROM "+db.Table("inbox_payloads")+" WHERE dead_at IS NOT NULL AND owner IS NULL") == 1
		})
	}))
}

// pg-transactional-outbox 4
func TestAnUnprocessedEventWhoseMessageIsGone(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX, testdb.SQLite, testdb.MySQL}, "is stored and dispatched when it is delivered again", func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		p.store(t, "e1")
		p.requireDispatched(t, "e1")
		db.AwaitEmptyQueue(t)
		db.Exec(t, "UPDATE "+db.Table("inbox")+" SET processed_at = NULL")
		p.store(t, "e1")
		p.requireDispatched(t, "e1")
	})
}

func TestForgetWhileAHandlerRunsLeavesNoOutputs(t *testing.T) {
	t.Parallel()

	for name, stored := range map[string]bool{"of a stored event": true, "of another one": false} {
		engines := []testdb.Engine{testdb.PQ, testdb.MySQL} // SQLite has one writer
		if !stored {
			engines = engines[1:] // PostgreSQL does not see the event
		}

		testdb.ForEach(t, engines, name, func(t *testing.T, db *testdb.DB) {
			ib := db.New(t, fixture.Consumer(billing))
			ev, msg := inbox.Event{Consumer: billing, ID: "e1"}, delivery("e1")

			if stored {
				p := start(t, ib)
				p.store(t, "e1")
				ev.Source, msg = orders, p.next(t)
			}

			forgotten := make(chan error, 1)
			_, err := ib.Middleware(func(*message.Message) ([]*message.Message, error) {
				go func() {
					_, err := ib.Forget(context.Background(), ev)
					forgotten <- err
				}()

				db.AwaitLock(t, "%DELETE%"+db.Schema+"%")

				return []*message.Message{delivery("output")}, nil
			})(msg)
			require.OK(t, err)
			require.OK(t, require.Await(t, "Forget", forgotten))
			require.Equal(t, "on record", db.Count(t, "inbox"), 0)
			require.Equal(t, "outputs", db.Count(t, "inbox_outputs"), 0)
		})
	}
}

// As when WithTxTimeout ends the waiting for the answer to a COMMIT.
func TestAnEventWhoseTransactionIsStillCommitting(t *testing.T) {
	t.Parallel()

	for name, acks := range map[string]bool{
		"becomes no dead letter if its last attempt has failed":                  false,
		"stays on record if a poison queue has taken its message after an error": true,
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.MySQL}, name, func(t *testing.T, db *testdb.DB) {
			p := start(t, db.New(t), retryAtOnce, inbox.WithMaxAttempts(1))
			msg := p.receive(t, "e1")

			committing, err := db.Begin()
			require.OK(t, err)

			for _, statement := range []string{
				"SELECT seq FROM " + db.Table("inbox_payloads") + " FOR UPDATE",
				"UPDATE " + db.Table("inbox") + " SET processed_at = received_at",
			} {
				_, err := committing.Exec(statement)
				require.OK(t, err)
			}

			_, err = inbox.RecordErrors(func(*message.Message) ([]*message.Message, error) { return nil, errBroken })(msg)
			require.ErrorIs(t, err, errBroken)

			if acks {
				msg.Ack()
			} else {
				msg.Nack()
			}

			db.AwaitLock(t, "%"+db.Schema+"%")
			require.OK(t, committing.Commit())
			db.AwaitEmptyQueue(t)
			require.Equal(t, "processed", db.Int(t, "SELECT count(*) FROM "+db.Table("inbox")+" WHERE processed_at IS NOT NULL"), 1)
		})
	}
}
