package ordinary_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const failingEvent = events / 2

var errAfterCommit = errors.New("failed after the commit")

// newCommittingHandler returns a handler that books each event. One event does so with its own COMMIT, and then fails once.
func newCommittingHandler(t *testing.T, r *repository) message.NoPublishHandlerFunc {
	t.Helper()

	commit := func(ctx context.Context) error {
		return r.onConn(ctx, func(conn *sql.Conn) error {
			return cmp.Or(r.exec(ctx, conn, "BEGIN"), r.exec(ctx, conn, book, failingEvent), r.exec(ctx, conn, "COMMIT"))
		})
	}

	if r.isMySQL() {
		r.tables.Exec(t, r.sql("CREATE PROCEDURE book(n integer) BEGIN START TRANSACTION; INSERT INTO {movements} VALUES (1, n); COMMIT; END"))

		commit = func(ctx context.Context) error { return r.exec(ctx, r, "CALL book($1)", failingEvent) }
	}

	var hasFailed atomic.Bool

	return func(msg *message.Message) error {
		if event := int(msg.Payload[0]); event != failingEvent || hasFailed.Load() {
			return r.exec(msg.Context(), r, book, event)
		}

		err := commit(msg.Context())
		hasFailed.Store(err == nil)

		return cmp.Or(err, errAfterCommit)
	}
}

func lostEvents(log fixture.Log) (ids []any) {
	for _, logged := range log.Warnings("lost-after-commit") {
		ids = append(ids, logged.Fields["event_id"])
	}

	return ids
}

func TestHandlerCommitsAndFails(t *testing.T) {
	t.Parallel()

	for mode, batching := range map[string]int{"alone": 1, "in batches": events} {
		testdb.ForEach(t, testdb.Servers, "the event comes again under the middleware "+mode, func(t *testing.T, db *testdb.DB) {
			r, ib, log := newJoinedRepository(t, db, inbox.WithBatching(batching))
			handle := newCommittingHandler(t, r)

			db.SetMaxOpenConns(1)
			deliverAll(t, ib.Middleware(func(msg *message.Message) ([]*message.Message, error) { return nil, handle(msg) }))
			require.Equal(t, "lost events", len(lostEvents(log)), 0)
			require.Equal(t, "movements, as on a pool", db.Int(t, r.sql(movements)), events+1)
		})

		for storing, opts := range map[string][]inbox.SubscriberOption{
			"stored on failure": nil,
			"stored first":      {inbox.WithOrderingKey(func(msg *message.Message) string { return msg.UUID })},
		} {
			testdb.ForEach(t, testdb.Servers, "it is a dead letter if "+storing+" "+mode, func(t *testing.T, db *testdb.DB) {
				testDeadLetter(t, db, batching, opts)
			})
		}
	}

	testdb.ForEach(t, testdb.Servers, "a statement that could have committed is no loss", func(t *testing.T, db *testdb.DB) {
		r, ib, log := newJoinedRepository(t, db)

		require.ErrorIs(t, deliver(t, ib, "billing", func(ctx context.Context) error {
			return cmp.Or(r.exec(ctx, r, "CREATE TEMPORARY TABLE scratch (n integer)"), errAfterCommit)
		}), errAfterCommit)
		require.Equal(t, "lost events", len(lostEvents(log)), 0)
	})

	testdb.ForEach(t, testdb.Postgres, "a commit of the transaction itself is logged", func(t *testing.T, db *testdb.DB) {
		_, ib, log := newJoinedRepository(t, db)

		require.ErrorIs(t, deliver(t, ib, "billing", func(ctx context.Context) error {
			tx, _ := inbox.TxFromContext(ctx)

			return cmp.Or(tx.Commit(), errAfterCommit)
		}), errAfterCommit)
		require.Equal(t, "lost events", len(lostEvents(log)), 1)
	})
}

func testDeadLetter(t *testing.T, db *testdb.DB, batching int, opts []inbox.SubscriberOption) {
	t.Helper()

	r, ib, log := newJoinedRepository(t, db, inbox.WithBatching(batching))
	db.SetMaxOpenConns(3)

	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(middleware.Retry{MaxRetries: 2}.Middleware)

	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	for event := range events {
		require.OK(t, broker.Publish("orders", message.NewMessage(strconv.Itoa(event), []byte{byte(event)})))
	}

	require.OK(t, errorOf(ib.AddConsumerHandler(router, "billing", "orders", broker, newCommittingHandler(t, r), opts...)))

	stop := running.Run(t, router)

	require.Eventually(t, "all events have ended", func() bool {
		return db.Int(t, r.sql(movements)) >= events && len(testdb.Dead(t, ib)) == 1
	})
	stop()

	dead := testdb.Dead(t, ib)[0]
	require.Equal(t, "the dead letter", dead.Event.ID, strconv.Itoa(failingEvent))
	require.ErrorNames(t, errors.New(dead.LastError), "committed a part of its work", errAfterCommit.Error())
	require.Equal(t, "movements", db.Int(t, r.sql(movements)), events)
	require.Equal(t, "lost events", len(lostEvents(log)), 0)
}
