package stored_test

import (
	"context"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAHandlersOwnAckReachesTheBrokerAfterTheCommit(t *testing.T) {
	t.Parallel()

	p := start(t, testdb.Open(t, testdb.SQLite).New(t), inbox.WithStoreOnFailure())
	sent := p.offer(t, "e1")
	msg := p.next(t)

	require.OK(t, fixture.Handle(p.Inbox, msg, func(context.Context) error {
		msg.Ack()

		for _, id := range numbered("later", 20) { // their acks take the same path, and need no transaction
			later := p.offer(t, id)
			p.requireDispatched(t, id)
			requireAcked(t, later)
		}

		require.Equal(t, "e1 is answered before its commit", running.IsAnswered(sent), false)

		return nil
	}))
	requireAcked(t, sent)
}
