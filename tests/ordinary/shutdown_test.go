package ordinary_test

import (
	"context"
	"database/sql"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestATimeoutDuringAShutdown(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Servers, "poisons no waiting message", func(t *testing.T, db *testdb.DB) {
		const waiting = 3

		s := newService(t, db, adopted, inbox.WithTxTimeout(txTimeout))
		s.pool.SetMaxOpenConns(1)
		s.retry.ShouldRetry = never
		s.before = func(*instance) message.HandlerMiddleware { return cancelWhileWaiting }

		almostExpired := make(chan struct{})
		in := s.start(t, func(ctx context.Context, in *instance, event int) error {
			if event == waiting {
				s.call(txTimeout * 3 / 4)
				close(almostExpired)
				s.call(txTimeout / 2)
			}

			return in.repo.exec(context.WithoutCancel(ctx), in.repo, bookFive)
		})

		slowIsAcked := running.Go(func() bool { return in.offer(t.Context(), waiting) })

		require.Await(t, "the slow handler", almostExpired)
		require.OK(t, require.Await(t, "the acks", offerAll(t.Context(), waiting, *in)))
		require.Await(t, "the end of the slow handler", slowIsAcked)

		got := s.outcome(t, movements)
		require.Equal(t, "poisoned events", got.Poisoned, []string{"3"})
		require.Equal(t, "movements", got.Rows, []string{"3"})
	})

	testdb.ForEach(t, testdb.Servers, "does not wait for a silent server's probe", func(t *testing.T, direct *testdb.DB) {
		db, line := direct.ThroughWire(t)
		db.SetDuration(t, "ProbeTimeout", 2*require.Patience)

		s := newService(t, db, adopted, inbox.WithTxTimeout(txTimeout))
		s.pool.SetMaxOpenConns(1)
		s.retry.ShouldRetry = never
		s.before = func(*instance) message.HandlerMiddleware { return cancelWhileWaiting }

		almostExpired := make(chan struct{})
		in := s.start(t, func(context.Context, *instance, int) error {
			s.call(txTimeout * 3 / 4)
			line.Hush()
			close(almostExpired)

			return nil
		})
		t.Cleanup(line.Speak)

		slowIsAcked := running.Go(func() bool { return in.offer(t.Context(), 1) })

		require.Await(t, "the slow handler", almostExpired)
		require.OK(t, require.Await(t, "the end of the waiting message", offerAll(t.Context(), 1, *in)))
		require.Equal(t, "calls of the handler", s.outcome(t, "").Calls, 1)

		line.Speak()
		require.Await(t, "the end of the slow handler", slowIsAcked)
	})
}

// cancelWhileWaiting cancels each message once it waits for a transaction, as a shutdown does.
func cancelWhileWaiting(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		ctx, cancel := context.WithCancel(msg.Context())
		defer cancel()

		notifying, waits := running.NotifyWait(ctx)
		msg.SetContext(notifying)

		go func() {
			select {
			case <-waits:
				cancel()
			case <-ctx.Done():
			}
		}()

		return h(msg)
	}
}

func TestAShutdownBehindSlowTransactions(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Servers, "leaves no message of InTx leased", func(t *testing.T, db *testdb.DB) {
		const (
			timeout  = time.Second
			handlers = 40 // in turns of two, they would outlast CloseTimeout
		)

		db.SetDuration(t, "CloseGrace", timeout/10)
		db.SetDuration(t, "CloseTimeout", 12*timeout)

		s := newService(t, db, adopted, inbox.WithTxTimeout(timeout))
		s.pool.SetMaxOpenConns(3)

		ib := db.New(t, s.options...)
		in := &instance{router: running.NewRouter(t), orders: running.NewBroker()}
		subscriber, err := ib.Subscriber("billing", in.orders, inbox.WithConcurrency(handlers))
		require.OK(t, err)

		var started atomic.Int32

		stored := make(chan struct{})

		in.router.AddConsumerHandler("billing", "orders", subscriber, func(msg *message.Message) error {
			started.Add(1)
			<-stored

			return inbox.InTx(msg.Context(), func(*sql.Tx) error {
				s.call(timeout * 3 / 2)

				return nil
			})
		})

		stop := running.Run(t, in.router)
		in.deliver(t, handlers, handlers)
		require.Eventually(t, "all handlers run", func() bool { return started.Load() == handlers })
		close(stored)
		stop()

		stats, err := ib.Stats(t.Context())
		require.OK(t, err)
		require.Equal(t, "leased messages", stats.Consumers[0].Leased, 0)
	})
}
