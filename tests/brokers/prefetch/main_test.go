// Package prefetch_test tests the prefetching subscribers of brokers/ with real brokers: it runs Watermill's universal
// suite, and covers everything that can happen between a message's delivery and its ack.
package prefetch_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestMain(m *testing.M) {
	process.Main(childVariable, runChild)
	process.Main(victimVariable, runVictim)
	running.SetParallel(8)
	leaks.Verify(m, leaks.OfBrokerClients()...)
}

// messagesOf subscribes, and closes the subscriber when the test ends.
func messagesOf(t testing.TB, sub message.Subscriber, topic string) <-chan *message.Message {
	t.Helper()
	t.Cleanup(func() { require.OK(t, sub.Close()) })

	return clients.Subscribe(t, sub, topic)
}

// fromEither returns the next message of two members.
func fromEither(t testing.TB, first, second <-chan *message.Message) (msg *message.Message) {
	t.Helper()

	select {
	case msg = <-first:
	case msg = <-second:
	case <-time.After(require.Patience):
		t.Fatal("no member gets a message")
	}

	return msg
}
