//go:build vitess

package vitess_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestConnectionsKilledBeforeTheCommit(t *testing.T) {
	t.Parallel()

	var (
		s      = newService(t, shop, "integer")
		behind = map[string]*testdb.DB{"-80": shop.behind(t, "-80"), "80-": shop.behind(t, "80-")}
		killed sync.Map
		calls  atomic.Int64
	)

	handler := s.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		calls.Add(1)

		_, err := s.charge(msg)
		if _, before := killed.LoadOrStore(msg.UUID, true); before || err != nil {
			return nil, err
		}

		var shard, connection string

		tx := s.target(accessOf(msg), msg)
		require.OK(t, s.QueryRowContext(t.Context(), "SELECT shard FROM xxhash WHERE id = ?", customerOf(msg)).Scan(&shard))
		require.OK(t, tx.QueryRowContext(msg.Context(), "SELECT CONNECTION_ID() FROM "+s.charges+" WHERE customer = ?", customerOf(msg)).Scan(&connection))
		behind[shard].Exec(t, "KILL "+connection)

		for range len(msg.UUID) % 2 * 3 { // some handlers ignore errors and keep writing
			_, _ = s.charge(msg)
		}

		return nil, nil
	})

	deliver(t, handler, orders("e", 100)...)
	s.requireOnce(t, 100)
	require.Equal(t, "every event was repeated", calls.Load() >= 200, true)
}

// One of the two shards is the home shard. With one attempt, an outage that counted would leave a dead letter.
//
//nolint:paralleltest // it stops the tablets that the other tests use
func TestShardThatIsDownHoldsOnlyItsOwnMessages(t *testing.T) {
	for shard, customer := range map[string]struct{ down, up int }{"-80": {lowCustomer, highCustomer}, "80-": {highCustomer, lowCustomer}} {
		t.Run(shard, func(t *testing.T) {
			var (
				s              = newService(t, shop, "integer")
				inside, killed = make(chan struct{}, 100), make(chan struct{})
				held           []*message.Message
			)

			handler := func(msg *message.Message) ([]*message.Message, error) {
				_, err := s.charge(msg)
				inside <- struct{}{}

				<-killed

				return nil, err
			}
			brokers := []running.Broker{
				s.consume(t, "direct", handler, inbox.WithMaxAttempts(1)),
				s.consume(t, "stored", handler, inbox.WithMaxAttempts(1), inbox.WithOrderingKey(customerOf)),
			}
			next := func(customer int) *message.Message { return order(fmt.Sprint("e", serial.Add(1)), customer) }

			for _, broker := range brokers {
				broker <- next(customer.down)

				require.Await(t, "an open transaction", inside)
			}

			require.OK(t, shop.shards[shard].Kill())
			restart := sync.OnceValue(func() error { return shop.shards[shard].Start(context.Background()) })
			t.Cleanup(func() { require.OK(t, restart()) })
			close(killed)

			for range 10 {
				for _, broker := range brokers {
					held = append(held, next(customer.down))
					broker <- held[len(held)-1]

					broker.Deliver(t, next(customer.up))
				}
			}

			require.Eventually(t, "the other shard goes on", func() bool { return s.count(t, fmt.Sprint(s.charges, " WHERE customer = ", customer.up)) == 20 })
			require.OK(t, s.ib.Ready(t.Context()))

			_, err := s.ib.Stats(t.Context()) // takes as long as vtgate waits for a shard
			require.ErrorNames(t, err, shard)

			for _, msg := range held {
				select {
				case <-msg.Acked():
					t.Fatalf("%s was acked", msg.UUID)
				case <-msg.Nacked():
					t.Fatalf("%s was nacked", msg.UUID)
				default:
				}
			}

			require.OK(t, restart())

			for _, msg := range held {
				require.Await(t, "the ack of a held message", msg.Acked())
			}

			require.Eventually(t, "all events are charged", func() bool { return s.count(t, s.charges) >= 42 })
			s.awaitIdle(t)
			s.requireOnce(t, 42)
		})
	}
}
