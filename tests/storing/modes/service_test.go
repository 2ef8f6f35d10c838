package modes_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const (
	billing  = "billing" // the consumer
	orders   = "orders"
	invoices = "invoices"
)

// mode says how the inbox is used with a handler.
type mode string

const (
	sameTx         mode = "same-transaction"
	storesFailures mode = "same-transaction, storing failures"
	stored         mode = "store-then-process"
	storedPlain    mode = "store-then-process without the middleware"
)

// serviceSetup is a service with one handler, between two deployments.
type serviceSetup struct {
	*testdb.DB
	mode

	sub         message.Subscriber
	pub         message.Publisher // nil if the handler has no outputs
	topic       string
	publishTo   string
	handlerName string // billing, unless the consumer is set in another way
	options     []inbox.Option
	subscriber  []inbox.SubscriberOption
	outside     []message.HandlerMiddleware
	handle      message.HandlerFunc

	inbox *inbox.Inbox
}

// router creates the service's router.
func (s *serviceSetup) router() (*message.Router, error) {
	var err error

	if s.inbox, err = s.NewInbox(append(running.Batching(), s.options...)...); err != nil {
		return nil, err
	}

	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: require.Patience}, watermill.NopLogger{})
	if err != nil {
		return nil, err
	}

	router.AddMiddleware(s.outside...)

	if s.mode != storedPlain {
		router.AddMiddleware(s.inbox.Middleware)
	}

	settings := append([]inbox.SubscriberOption{
		inbox.WithConcurrency(poolSize - 2), inbox.WithLease(lease), inbox.WithBackoff(time.Millisecond, 50*time.Millisecond),
	}, s.subscriber...)
	sub := s.sub

	if s.mode == storesFailures {
		settings = append(settings, inbox.WithStoreOnFailure())
	}

	if s.mode != sameTx {
		if sub, err = s.inbox.Subscriber(billing, sub, settings...); err != nil {
			return nil, err
		}
	}

	if s.pub == nil {
		router.AddConsumerHandler(s.handlerName, s.topic, sub, fixture.WithoutOutputs(s.handle))
	} else {
		router.AddHandler(s.handlerName, s.topic, sub, s.publishTo, unclosed{s.pub}, s.handle)
	}

	return router, nil
}

// lease is long enough for a busy machine, and short enough to wait until the messages of a dead process can be taken
// over.
const lease = 5 * time.Second

// unclosed is a publisher that stays open when a router closes it.
type unclosed struct{ message.Publisher }

func (unclosed) Close() error { return nil }

// byTx returns a handler that writes an effect with the context's transaction, and returns an invoice. The effect
// contains the invoice's UUID, which is different in each run.
func byTx(db *testdb.DB) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		tx, ok := inbox.TxFromContext(msg.Context())
		if !ok {
			return nil, errors.New("the handler has no transaction")
		}

		invoice := newInvoice(msg.Context())

		return []*message.Message{invoice}, insert(msg.Context(), tx, db, invoice.UUID)
	}
}

// byInTx does the same, but only uses InTx.
func byInTx(db *testdb.DB) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		invoice := newInvoice(msg.Context())

		return []*message.Message{invoice}, inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
			return insert(msg.Context(), tx, db, invoice.UUID)
		})
	}
}

func insert(ctx context.Context, tx *sql.Tx, db *testdb.DB, note string) error {
	ev, _ := inbox.EventFromContext(ctx)
	query := db.Bind("INSERT INTO " + db.Table("effects") + " (event, note) VALUES ($1, $2)")

	if _, err := tx.ExecContext(context.WithoutCancel(ctx), query, ev.ID, note); err != nil {
		return fmt.Errorf("writing the effect: %w", err)
	}

	return nil
}

// newInvoice returns an output that contains the event's id.
func newInvoice(ctx context.Context) *message.Message {
	ev, _ := inbox.EventFromContext(ctx)
	invoice := message.NewMessage(watermill.NewUUID(), message.Payload("invoice for "+ev.ID))
	invoice.Metadata.Set("order", ev.ID)

	return invoice
}

// newOrders returns messages as producers publish them: with a new UUID each time, and always the same event id.
func newOrders(ids []string) (messages []*message.Message) {
	for _, id := range ids {
		msg := message.NewMessage(watermill.NewUUID(), message.Payload("order "+id))
		msg.Metadata.Set("event_id", id)
		msg.Metadata.Set("event_type", "placed")
		messages = append(messages, msg)
	}

	return messages
}
