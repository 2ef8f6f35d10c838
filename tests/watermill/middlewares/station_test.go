package middlewares_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const (
	orders   = "orders"
	receipts = "receipts"
	poison   = "poison"
)

// station is a router with a database, an inbox, and an in-memory Pub/Sub that redelivers nacked messages at once.
type station struct {
	*message.Router
	db     *testdb.DB
	ib     *inbox.Inbox
	pubsub *gochannel.GoChannel
}

func newStation(t testing.TB, opts ...inbox.Option) *station {
	t.Helper()

	db := testdb.OpenWithEffects(t, testdb.Default())

	return &station{running.NewRouter(t), db, db.New(t, opts...), running.NewPubSub(t)}
}

// start runs the router with one handler, behind these middlewares. The first is the outermost.
func (s *station) start(t testing.TB, w *worker, middlewares ...message.HandlerMiddleware) {
	t.Helper()

	handler := s.AddConsumerHandler("billing", orders, s.pubsub, fixture.WithoutOutputs(w.handle))
	handler.AddMiddleware(middlewares...)
	s.run(t)
}

// startPublishing is start for a handler whose outputs are published.
func (s *station) startPublishing(
	t testing.TB, pub message.Publisher, w *worker, middlewares ...message.HandlerMiddleware,
) {
	t.Helper()

	handler := s.AddHandler("billing", orders, s.pubsub, receipts, pub, w.handle)
	handler.AddMiddleware(middlewares...)
	s.run(t)
}

func (s *station) run(t testing.TB) {
	t.Helper()
	running.Run(t, s.Router)
}

// publish returns when the order was acked, however many deliveries that takes.
func (s *station) publish(t testing.TB, msg *message.Message) {
	t.Helper()
	running.Publish(t, s.pubsub, orders, msg)
}

func newOrder(id string) *message.Message {
	return message.NewMessage(id, message.Payload("order "+id))
}

// requireNothing fails unless the database looks as if no event had been delivered.
func (s *station) requireNothing(t testing.TB) {
	t.Helper()
	s.db.RequireOnce(t)
	s.requireRecorded(t, 0)
}

func (s *station) requireRecorded(t testing.TB, want int) {
	t.Helper()
	require.Equal(t, "recorded events", s.db.Count(t, "inbox"), want)
}

// openTransactions returns the number of connections in use.
func (s *station) openTransactions() int { return s.db.Stats().InUse }

// log is a middleware that records the result of each delivery.
type log struct {
	errs     running.List[error]
	messages running.List[*message.Message]
}

func (l *log) middleware(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		outputs, err := h(msg)
		l.errs.Add(err)
		l.messages.Add(msg)

		return outputs, err
	}
}

func (l *log) deliveries() []error { return l.errs.All() }

func exec(msg *message.Message, query string, args ...any) error {
	tx, ok := inbox.TxFromContext(msg.Context())
	if !ok {
		return errNoTransaction
	}

	_, err := tx.ExecContext(msg.Context(), query, args...)

	return err
}
