package ordinary_test

import (
	"cmp"
	"context"
	"database/sql"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// commit ends the handler's transaction.
type commit struct {
	name    string
	engines []testdb.Engine
	run     func(ctx context.Context, r *repository) error
}

var (
	withPQ  = []testdb.Engine{testdb.PQ, testdb.MySQL}
	withPGX = []testdb.Engine{testdb.PGX, testdb.MySQL}
)

var commits = []commit{
	{"a procedure", mysql, func(ctx context.Context, r *repository) error { return r.exec(ctx, r, "CALL settle()") }},
	{"an unrecognised commit", mysql, func(ctx context.Context, r *repository) error { return r.exec(ctx, r, "CHECK TABLE {accounts}") }},
	{"COMMIT", withPQ, func(ctx context.Context, r *repository) error {
		return r.onConn(ctx, func(conn *sql.Conn) error { return cmp.Or(r.exec(ctx, conn, "BEGIN"), r.exec(ctx, conn, "COMMIT")) })
	}},
	{"COMMIT on the sql.Tx", withPGX, func(ctx context.Context, r *repository) error {
		tx, _ := inbox.TxFromContext(ctx)

		return r.exec(ctx, tx, "COMMIT")
	}},
	{"Tx.Commit", withPQ, func(ctx context.Context, _ *repository) error {
		tx, _ := inbox.TxFromContext(ctx)

		return tx.Commit()
	}},
}

// messagesPerEvent are a message before the commit, a message after it, and a returned message.
const messagesPerEvent = 3

// committingService books and publishes for each event. Every fourth call also commits.
type committingService struct {
	r        *repository
	ib       *inbox.Inbox
	receipts *running.Sink
	handler  message.HandlerFunc
	calls    atomic.Int32
}

func newCommittingService(t *testing.T, db *testdb.DB, c commit, batching int) *committingService {
	t.Helper()

	s := &committingService{receipts: new(running.Sink)}
	s.r, s.ib, _ = newJoinedRepository(t, db, inbox.WithBatching(batching))

	if s.r.isMySQL() {
		db.Exec(t, "CREATE PROCEDURE settle() BEGIN START TRANSACTION; COMMIT; END")
	}

	publisher := fixture.NewPublisher(t, s.ib, "receipts", s.receipts)

	s.handler = func(msg *message.Message) ([]*message.Message, error) {
		ctx, event := msg.Context(), int(msg.Payload[0])
		publish := func(name string) error {
			return publisher.Publish("receipts", message.NewMessageWithContext(ctx, name+msg.UUID, nil))
		}

		err := cmp.Or(s.r.exec(ctx, s.r, book, event), publish("before"))
		if s.calls.Add(1)%4 == 0 && err == nil {
			err = c.run(ctx, s.r)
		}

		return []*message.Message{message.NewMessage("returned"+msg.UUID, nil)}, cmp.Or(err, publish("after"))
	}

	db.SetMaxOpenConns(1) // so that the waiting events form batches

	return s
}

func (s *committingService) requireComplete(t *testing.T) {
	t.Helper()
	require.Equal(t, "movements", s.r.tables.Int(t, s.r.sql(movements)), events)
	require.Equal(t, "messages", s.receipts.Distinct("receipts"), messagesPerEvent*events)
}

func TestHandlerCommitsAndPublishes(t *testing.T) {
	t.Parallel()

	for _, c := range commits {
		for mode, batching := range map[string]int{" alone": 1, " in batches": events} {
			testdb.ForEach(t, c.engines, c.name+mode+" loses no message under the middleware", func(t *testing.T, db *testdb.DB) {
				s := newCommittingService(t, db, c, batching)
				handler := s.ib.Middleware(s.handler)

				deliverAll(t, func(msg *message.Message) ([]*message.Message, error) {
					outputs, err := handler(msg)

					return nil, cmp.Or(err, s.receipts.Publish("receipts", outputs...))
				})
				s.requireComplete(t)
			})
		}

		testdb.ForEach(t, c.engines[:1], c.name+" loses no message if stored on failure", func(t *testing.T, db *testdb.DB) {
			newCommittingService(t, db, c, 1).testInRouter(t, inbox.WithoutOrder())
		})

		testdb.ForEach(t, c.engines[:1], c.name+" in batches loses no message if stored first", func(t *testing.T, db *testdb.DB) {
			newCommittingService(t, db, c, events).testInRouter(t, inbox.WithOrderingKey(func(msg *message.Message) string { return msg.UUID }))
		})
	}
}

func (s *committingService) testInRouter(t *testing.T, order inbox.SubscriberOption) {
	t.Helper()

	router := message.NewDefaultRouter(nil)
	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)

	require.OK(t, errorOf(s.ib.AddHandler(router, "billing", "orders", broker, "receipts", s.receipts, s.handler,
		order, inbox.WithBackoff(time.Millisecond, time.Millisecond))))
	running.Run(t, router)

	require.OK(t, running.Concurrently(events, func(event int) error {
		return broker.Publish("orders", message.NewMessage(strconv.Itoa(event), []byte{byte(event)}))
	}))
	s.r.tables.AwaitEmptyQueue(t)
	s.requireComplete(t)
}
