package publishing_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// returningTopic is a broker that comes back just after its next refusal, once returns is set.
type returningTopic struct {
	fixture.Invoicing

	returns atomic.Bool
}

func (r *returningTopic) Publish(topic string, messages ...*message.Message) error {
	defer r.Down.Store(!r.returns.Load())

	return r.Invoicing.Publish(topic, messages...)
}

// The last row has another topic, so a pass that reads all rows before its next try publishes that row first.
func TestABlockedPassTriesItsTopicAgainBeforeItHasReadAllRows(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.Default())
	db.SetDuration(t, "Resend", 30*time.Millisecond)

	s, broker, ids := fixture.New(t, db, fixture.Consumer("billing")), new(returningTopic), running.Numbered("%03d", 301)
	broker.Down.Store(true)

	events, err := s.Inbox.Publisher("events", broker)
	require.OK(t, err)

	for i, id := range ids {
		<-time.After(time.Millisecond) // the resolution of SQLite's clock, which orders the rows

		require.ErrorIs(t, s.Handle(id, func(ctx context.Context) error {
			return events.Publish(fmt.Sprint("topic", i/300), message.NewMessageWithContext(ctx, id, nil))
		}), fixture.ErrBrokerDown)
	}

	fixture.DeletePublished(t, s.Inbox) // saves the errors
	broker.returns.Store(true)
	fixture.StartUpkeep(t, s.Inbox)

	require.Eventually(t, "all outputs have gone out", func() bool { return len(broker.Sent()) >= len(ids) })
	require.Equal(t, "their order", broker.Sent(), ids)
}
