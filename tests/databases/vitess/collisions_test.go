//go:build vitess

package vitess_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// onBothShards returns a message with this payload for each shard. Their ids are "low" and "high".
func onBothShards(payload string) []*message.Message {
	messages := []*message.Message{order("low", lowCustomer), order("high", highCustomer)}
	for _, msg := range messages {
		msg.Payload = []byte(payload)
	}

	return messages
}

func TestCollisionLettersStayOnTheirShard(t *testing.T) {
	t.Parallel()

	type send func(messages ...*message.Message)

	withSubscriber := func(opts ...inbox.SubscriberOption) func(*testing.T, *shardedService) send {
		return func(t *testing.T, s *shardedService) send {
			t.Helper()

			broker := s.consume(t, "billing", s.charge, opts...)

			return func(messages ...*message.Message) {
				broker.Deliver(t, messages...)
				s.awaitIdle(t)
			}
		}
	}

	for name, start := range map[string]func(*testing.T, *shardedService) send{
		"middleware": func(t *testing.T, s *shardedService) send {
			t.Helper()

			return func(messages ...*message.Message) {
				require.Equal(t, "failures", deliver(t, s.ib.Middleware(s.charge), messages...), 0)
			}
		},
		"subscriber":   withSubscriber(),
		"ordering key": withSubscriber(inbox.WithOrderingKey(customerOf)),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := newService(t, shop, "integer")
			send := start(t, s)

			for _, payload := range []string{"placed", "paid", "paid"} {
				send(onBothShards(payload)...)
			}

			s.requireOnce(t, 2)

			for shard := range shop.shards {
				require.Equal(t, "letters on shard "+shard, shop.behind(t, shard).Int(t, "SELECT COUNT(*) FROM "+s.table+"_payloads"), 1)
			}

			requeued, err := s.ib.Requeue(t.Context(), keysOf(testdb.Dead(t, s.ib))...)
			require.OK(t, err)
			require.Equal(t, "letters that Requeue has requeued", requeued, 0)

			_, err = s.ib.Erase(t.Context(), inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: "high"}))
			require.OK(t, err)
			send(onBothShards("paid")[0], onBothShards("resent")[1])

			letters := testdb.Dead(t, s.ib)
			require.Equal(t, "letters after an erasure and a resend", len(letters), 1)
			require.Equal(t, "customer of the letter", customerOf(letters[0].Message), customerOf(order("low", lowCustomer)))
		})
	}
}

func TestCollisionLettersOfAllShardsRunOnRequest(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "integer")
	broker := s.consume(t, "billing", s.charge)
	broker.Deliver(t, onBothShards("placed")...)
	broker.Deliver(t, onBothShards("paid")...)

	requeued, err := s.ib.RequeueCollisions(t.Context(), keysOf(testdb.Dead(t, s.ib))...)
	require.OK(t, err)
	require.Equal(t, "requeued letters", requeued, 2)

	s.awaitIdle(t)
	require.Equal(t, "charges", s.count(t, s.charges), 4)
	require.Equal(t, "dead letters", len(testdb.Dead(t, s.ib)), 0)
}
