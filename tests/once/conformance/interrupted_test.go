package conformance_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/internal/core/poison"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAMessageThatIsTakenBackWhileItWaitsForThePoolIsNotAcked(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.SQLite)
	db.SetMaxOpenConns(1)
	occupying := newInbox(t, db, inbox.WithTxTimeout(time.Hour))
	waiting := newInbox(t, db, inbox.WithTxTimeout(10*time.Millisecond))

	ctx, takeBack := context.WithCancelCause(t.Context())
	msg := message.NewMessageWithContext(ctx, "e2", nil)
	watched := poison.Watch(msg)
	takeBack(ordering.ErrTakenBack)

	require.OK(t, fixture.Handle(occupying, delivery("e1"), func(context.Context) error {
		done := running.Go(func() error { return fixture.Handle(waiting, msg, func(context.Context) error { return nil }) })

		require.ErrorNames(t, require.Await(t, "the waiting message", done), "a transaction for")

		return nil
	}))
	require.Equal(t, "a preset ignores a poison queue's ack", watched.MustReturn(), true)
}
