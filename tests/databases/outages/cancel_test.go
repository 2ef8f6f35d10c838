package outages_test

import (
	"context"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// lib/pq closes the connection of a cancelled statement, even if that statement succeeds. The commit then fails as in an outage.
func TestACancelledHandlerDoesNotBlameTheDatabase(t *testing.T) {
	t.Parallel()

	ib := testdb.Open(t, testdb.PQ).New(t, asBilling, fixture.Source("orders"))
	errRevoked := errors.New("the partition was revoked")

	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)

	_, err := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		cancel(errRevoked)

		tx, _ := inbox.TxFromContext(msg.Context())
		_, _ = tx.ExecContext(t.Context(), "SELECT pg_terminate_backend(pg_backend_pid())")

		return nil, nil
	})(message.NewMessageWithContext(ctx, "e1", nil))

	require.ErrorIs(t, err, errRevoked)
	require.ErrorIs(t, err, context.Canceled) // which the router does not log
	require.Lacks(t, err.Error(), "waiting for the database")
}
