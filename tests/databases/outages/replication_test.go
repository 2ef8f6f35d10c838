package outages_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// deliverOnce passes a new message through the middleware, and reports whether it would be acked.
func deliverOnce(ctx context.Context, h message.HandlerFunc, id string) bool {
	msg := message.NewMessage(id, nil)
	msg.Metadata.Set("event_source", "orders")
	msg.SetContext(ctx)

	_, err := h(msg)

	return err == nil
}

var asBilling = fixture.Consumer("billing")

func writeEffect(db *testdb.DB) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		return nil, db.WriteEffectInTx(msg.Context(), msg.UUID)
	}
}

func execInTx(msg *message.Message, statement string, args ...any) error {
	tx, _ := inbox.TxFromContext(msg.Context())
	_, err := tx.ExecContext(msg.Context(), statement, args...)

	return err
}

// replicatedConsumer receives events until they are acked, as from a broker.
type replicatedConsumer struct {
	name  string
	db    *testdb.DB
	acked atomic.Int64
	send  func(id string) // returns after the ack
}

func (c *replicatedConsumer) start(t *testing.T, mode string) {
	t.Helper()

	timeout := inbox.WithTxTimeout(3 * time.Second)
	opts := map[string][]inbox.Option{"timeout": {timeout}, "batched": {timeout, inbox.WithBatching(8)}}[mode]
	s := newService(t, c.db, append(opts, asBilling)...)

	if mode == "stored" {
		broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
		s.run(t, s.storing(t, broker))

		c.send = func(id string) { _ = broker.Publish(s.topic, message.NewMessage(id, nil)) }

		return
	}

	handle := s.Inbox.Middleware(writeEffect(c.db))
	c.send = func(id string) {
		for t.Context().Err() == nil {
			if deliverOnce(t.Context(), handle, id) {
				return
			}
		}
	}
}
