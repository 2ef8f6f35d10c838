package sharing_test

import (
	"context"
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// These tests cover the write skew that docs/data-layers.md describes, and its remedies.

const sagas = 4

var parts = []string{"payment", "shipping"}

// saga completes an order when both of its parts are done.
type saga struct {
	repository

	locksOrder bool
	patience   time.Duration // how long a handler waits for the other part's handler, so that their transactions overlap
	meetings   [sagas]chan struct{}
}

func newSaga(t *testing.T, db *testdb.DB, patience time.Duration) *saga {
	t.Helper()

	s := &saga{DB: db.DB, tables: db, patience: patience}
	db.Exec(t, s.sql("CREATE TABLE {orders} (id integer PRIMARY KEY, complete integer NOT NULL)"))
	db.Exec(t, s.sql("CREATE TABLE {parts} (order_id integer, name varchar(10), done integer NOT NULL, PRIMARY KEY (order_id, name))"))

	for order := range sagas {
		s.meetings[order] = make(chan struct{})
		db.Exec(t, s.sql("INSERT INTO {orders} VALUES ($1, 0)"), order)

		for _, part := range parts {
			db.Exec(t, s.sql("INSERT INTO {parts} VALUES ($1, $2, 0)"), order, part)
		}
	}

	return s
}

func (s *saga) handle(msg *message.Message) ([]*message.Message, error) {
	ctx, order := msg.Context(), int(msg.Payload[0])

	if s.locksOrder {
		if _, err := s.number(ctx, "SELECT id FROM {orders} WHERE id = $1 FOR UPDATE", order); err != nil {
			return nil, err
		}
	}

	if _, err := s.exec(ctx, "UPDATE {parts} SET done = 1 WHERE order_id = $1 AND name = $2", order, msg.Metadata["part"]); err != nil {
		return nil, err
	}

	open, err := s.number(ctx, "SELECT count(*) FROM {parts} WHERE order_id = $1 AND done = 0", order)
	if err != nil {
		return nil, err
	}

	select {
	case s.meetings[order] <- struct{}{}:
	case <-s.meetings[order]:
	case <-time.After(s.patience):
	}

	if open > 0 {
		return nil, nil
	}

	return nil, errorOf(s.exec(ctx, "UPDATE {orders} SET complete = 1 WHERE id = $1", order))
}

func partMessages() (messages []*message.Message) {
	for order := range sagas {
		for _, part := range parts {
			msg := message.NewMessage(fmt.Sprint(part, order), []byte{byte(order)})
			msg.Metadata.Set("part", part)
			messages = append(messages, msg)
		}
	}

	return messages
}

// completeOrders delivers all parts at once, and returns the number of complete orders.
func (s *saga) completeOrders(t *testing.T, handler message.HandlerFunc) int {
	t.Helper()

	messages := partMessages()
	require.OK(t, running.Concurrently(len(messages), func(i int) error { return errorOf(handler(messages[i])) }))

	return s.countComplete(t)
}

func (s *saga) countComplete(t *testing.T) int {
	t.Helper()

	return s.tables.Int(t, s.sql("SELECT sum(complete) FROM {orders}"))
}

// underInbox gives each part a consumer of its own.
func (s *saga) underInbox(t *testing.T, opts ...inbox.Option) message.HandlerFunc {
	t.Helper()

	partOf := func(msg *message.Message) string { return msg.Metadata["part"] }
	ib := fixture.New(t, s.tables, append(opts, inbox.WithConsumer(partOf), inbox.WithBatching(1))...).Inbox
	s.DB = ib.DB()

	return ib.Middleware(s.handle)
}

func TestWriteSkew(t *testing.T) {
	t.Parallel()

	const briefly = 50 * time.Millisecond // under a remedy, the handlers cannot meet

	testdb.ForEach(t, testdb.Servers, "does not occur on the pool", func(t *testing.T, db *testdb.DB) {
		s := newSaga(t, db, require.Patience)
		require.Equal(t, "complete orders", s.completeOrders(t, s.handle), sagas)
	})

	testdb.ForEach(t, testdb.Servers, "occurs if the transactions overlap", func(t *testing.T, db *testdb.DB) {
		s := newSaga(t, db, require.Patience)
		require.Equal(t, "complete orders", s.completeOrders(t, s.underInbox(t)), 0)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "does not occur with one writer", func(t *testing.T, db *testdb.DB) {
		s := newSaga(t, db, briefly)
		require.Equal(t, "complete orders", s.completeOrders(t, s.underInbox(t)), sagas)
	})

	testdb.ForEach(t, testdb.Servers, "is prevented by a lock on the parent", func(t *testing.T, db *testdb.DB) {
		s := newSaga(t, db, briefly)
		s.locksOrder = true
		require.Equal(t, "complete orders", s.completeOrders(t, s.underInbox(t)), sagas)
	})

	testdb.ForEach(t, testdb.Servers, "is prevented by SERIALIZABLE", func(t *testing.T, db *testdb.DB) {
		s, serializable := newSaga(t, db, briefly), &sql.TxOptions{Isolation: sql.LevelSerializable}
		handler := s.underInbox(t, inbox.WithConsumerTxOptions(parts[0], serializable), inbox.WithConsumerTxOptions(parts[1], serializable))
		require.Equal(t, "complete orders", s.completeOrders(t, handler), sagas)
	})

	testdb.ForEach(t, testdb.Servers, "is prevented by an ordering key", func(t *testing.T, db *testdb.DB) {
		s, ib, router, broker := newSaga(t, db, briefly), fixture.New(t, db).Inbox, running.NewRouter(t), running.NewBroker()
		s.DB = ib.DB()

		orderOf := func(msg *message.Message) string { return fmt.Sprint(msg.Payload[0]) }
		_, err := ib.AddConsumerHandler(router, "saga", "parts", broker, fixture.WithoutOutputs(s.handle), inbox.WithOrderingKey(orderOf))
		require.OK(t, err)

		running.Run(t, router)
		broker.Deliver(t, partMessages()...)
		db.AwaitEmptyQueue(t)
		require.Equal(t, "complete orders", s.countComplete(t), sagas)
	})
}

func TestAReadBesideAnOpenTransactionSeesItsWrites(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "under the inbox", func(t *testing.T, db *testdb.DB) {
		s := fixture.New(t, db, fixture.Consumer("billing"))
		r, seen := repository{DB: s.Inbox.DB(), tables: db}, 0

		require.OK(t, s.Handle("1", func(ctx context.Context) error {
			return r.transact(ctx, func(tx session) (err error) {
				if err = db.WriteEffect(ctx, tx.tx, "1"); err == nil {
					seen, err = r.number(ctx, "SELECT count(*) FROM {effects}")
				}

				return err
			})
		}))
		require.Equal(t, "rows that the read has seen", seen, 1)
	})
}
