// Package prefetch_test tests the prefetching subscribers of brokers/ with real brokers: it runs Watermill's universal
// suite, and covers everything that can happen between a message's delivery and its ack.
package prefetch_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func TestMain(m *testing.M) {
	process.Main(childVariable, runChild)
	process.Main(victimVariable, runVictim)
	running.SetParallel(8)
	leaks.Verify(m, leaks.OfBrokerClients()...)
}

func address(t testing.TB, server string) string {
	t.Helper()

	addr, err := servers.FromEnv(server)
	if err != nil {
		t.Fatal(err)
	}

	return addr
}

// messagesOf subscribes, and closes the subscriber when the test ends.
func messagesOf(t testing.TB, sub message.Subscriber, topic string) <-chan *message.Message {
	t.Helper()
	t.Cleanup(func() { require.OK(t, sub.Close()) })

	messages, err := sub.Subscribe(context.Background(), topic)
	require.OK(t, err)

	return messages
}

// requireInOrder acks these messages, and fails the test if another one comes.
func requireInOrder(t testing.TB, messages <-chan *message.Message, ids []string) {
	t.Helper()

	for _, id := range ids {
		msg := require.Await(t, "a message", messages)
		require.Equal(t, "what comes next", msg.UUID, id)
		msg.Ack()
	}
}
