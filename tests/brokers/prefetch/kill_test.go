package prefetch_test

import (
	"context"
	"database/sql"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// childVariable is set in processes that run a consumer instead of the tests. It contains the child.
const childVariable = "INBOX_TEST_PREFETCH_CHILD"

// child configures a consumer's process. It kills itself after a number of events, while others are in flight.
type child struct {
	process.Database

	Broker, Addr, Topic string
	Insert              string
	KillAfter           int64
	Many                bool // the handler gets all messages of a transaction
	BeforeCommit        bool
	Ordered             bool // with batching and ordering keys
}

func runChild(c child) error {
	db, err := c.Open()
	if err != nil {
		return err
	}

	db.SetMaxOpenConns(8)
	db.SetMaxIdleConns(8)

	batching := 1
	if c.Many || c.Ordered {
		batching = 32
	}

	ib, err := db.NewInbox(inbox.WithBatching(batching))
	if err != nil {
		return err
	}

	sub, err := (&route{broker: c.Broker, addr: c.Addr, topic: c.Topic}).subscriber(options{prefetch: 32, ordered: c.Ordered, mortal: true})
	if err != nil {
		return err
	}

	router := message.NewDefaultRouter(watermill.NopLogger{})

	var written, committed atomic.Int64

	kill := func() error { return syscall.Kill(os.Getpid(), syscall.SIGKILL) }

	router.AddMiddleware(func(next message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			out, err := next(msg)
			if err == nil && committed.Add(1) == c.KillAfter && !c.BeforeCommit { // committed, but not acked
				return nil, kill()
			}

			return out, err
		}
	}, ib.Middleware)

	write := func(_ context.Context, tx *sql.Tx, msgs []*message.Message) error {
		for _, msg := range msgs {
			if _, err := tx.Exec(c.Insert, msg.UUID); err != nil {
				return err
			}

			if written.Add(1) == c.KillAfter && c.BeforeCommit {
				return kill()
			}
		}

		return nil
	}
	handler := inbox.Batch(write)

	if !c.Many {
		handler = func(msg *message.Message) error {
			tx, _ := inbox.TxFromContext(msg.Context())

			return write(msg.Context(), tx, []*message.Message{msg})
		}
	}

	router.AddConsumerHandler("billing", c.Topic, sub, handler)

	return router.Run(context.Background())
}

// kill runs a consumer until it kills itself.
func (r *route) kill(w *work, c child) {
	w.Helper()

	c.Broker, c.Addr, c.Topic = r.broker, r.addr, r.topic
	c.Database = process.DatabaseOf(w.db)
	c.Insert = w.insert

	consumer := process.Start(w, childVariable, c)
	require.Equal(w, "how it ended", consumer.AwaitEnd(w), "signal: killed")
}

func TestAConsumerThatIsKilled(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, r *route) {
		w := newWork(t)
		w.expect(ids("m", 400)...)
		r.publish(w.ids...)

		for n := range 3 {
			r.kill(w, child{KillAfter: 50, Many: n > 0, BeforeCommit: n == 2})
		}

		done := len(w.db.Effects(t))
		if done < 3*50-3*32 || done == len(w.ids) {
			t.Fatalf("%d are done by those that were killed", done)
		}

		begin := time.Now()
		r.start(w, options{prefetch: 32, mortal: true}, nil)
		require.Eventually(t, "the rest is done", func() bool { return len(w.db.Effects(t)) == len(w.ids) })
		t.Logf("%d were done, the rest in %s", done, time.Since(begin))
		w.requireOnce()
	})
}
