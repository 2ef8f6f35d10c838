package poisonqueue_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// queueCopies makes three dead letters, whose copies wait until the test closes s.broker.stall.
func (s *shop) queueCopies(t *testing.T) (stop func()) {
	t.Helper()

	s.broker.stall = make(chan struct{})
	stop = s.start(t, decline)

	for i, id := range []string{"first", "second", "third"} {
		s.orders.Deliver(t, newOrder(id))
		testdb.AwaitDead(t, s.Inbox, i+1)
	}

	return stop
}

// shutDown lets the poison topic continue only after the shutdown has begun.
func (s *shop) shutDown(t *testing.T, stop func()) {
	t.Helper()

	stopped := make(chan struct{})

	go func() {
		defer close(stopped)

		stop()
	}()

	require.Await(t, "the end of the broker's subscription", (<-chan *message.Message)(s.orders))
	close(s.broker.stall)
	require.Await(t, "the shutdown", stopped)
}

func TestAQueuedCopy(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "is not sent after an erasure", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db)
		s.queueCopies(t)

		_, err := s.Inbox.Erase(context.Background(), testdb.Dead(t, s.Inbox)[1].Key)
		require.OK(t, err)
		close(s.broker.stall)

		require.Equal(t, "the copies", message.Messages(s.broker.await(t, 2)).IDs(), []string{"first", "third"})
	})

	testdb.ForEach(t, testdb.All, "is sent during a shutdown", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db)
		s.shutDown(t, s.queueCopies(t))

		require.Equal(t, "the copies", len(s.broker.Messages()), 3)
	})
}
