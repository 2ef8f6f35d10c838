package publishing_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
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

// leaveBacklog saves three pages of outputs for one topic, and a last output for another topic. broker must be down.
func leaveBacklog(t *testing.T, broker message.Publisher) (_ *inbox.Inbox, ids []string) {
	db := testdb.Open(t, testdb.Default())
	db.SetDuration(t, "Resend", 30*time.Millisecond)

	s, ids := fixture.New(t, db, fixture.Consumer("billing")), running.Numbered("%03d", 301)

	events, err := s.Inbox.Publisher("events", broker)
	require.OK(t, err)

	for i, id := range ids {
		<-time.After(time.Millisecond) // the resolution of SQLite's clock, which orders the rows

		require.ErrorIs(t, s.Handle(id, func(ctx context.Context) error {
			return events.Publish(fmt.Sprint("topic", i/300), message.NewMessageWithContext(ctx, id, nil))
		}), fixture.ErrBrokerDown)
	}

	fixture.DeletePublished(t, s.Inbox) // saves the errors

	return s.Inbox, ids
}

// A pass that reads all rows before its next try publishes the last row first.
func TestABlockedPassTriesItsTopicAgainBeforeItHasReadAllRows(t *testing.T) {
	t.Parallel()

	broker := new(returningTopic)
	broker.Down.Store(true)
	ib, ids := leaveBacklog(t, broker)

	broker.returns.Store(true)
	fixture.StartUpkeep(t, ib)

	require.Eventually(t, "all outputs have gone out", func() bool { return len(broker.Sent()) >= len(ids) })
	require.Equal(t, "their order", broker.Sent(), ids)
}

func TestAProcessWithABrokenPublisherLetsAnotherResend(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "although it keeps trying", func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Resend", time.Second)

		sick, healthy := fixture.New(t, db, fixture.Consumer("billing")), fixture.New(t, db, fixture.Consumer("billing"))
		fixture.NewInvoicing(t, sick.Inbox).LeaveUnsent(t, "stuck")
		fixture.StartUpkeep(t, sick.Inbox)
		require.Eventually(t, "a pass has failed", func() bool { return sick.Log.Count("resend-failed") > 0 })

		working := fixture.NewInvoicing(t, healthy.Inbox)
		working.Send(t, "new")
		fixture.StartUpkeep(t, healthy.Inbox)
		require.Eventually(t, "the invoice is sent", func() bool { return slices.Contains(working.Sent(), "invoice of stuck") })
	})
}

// throttledTopic refuses every second message of the topic "topic0".
type throttledTopic struct {
	fixture.Invoicing

	calls atomic.Int64
}

func (r *throttledTopic) Publish(topic string, messages ...*message.Message) error {
	if topic == "topic0" && r.calls.Add(1)%2 == 1 {
		return fixture.ErrBrokerDown
	}

	return r.Invoicing.Publish(topic, messages...)
}

func TestAThrottledTopicDoesNotStarveALaterTopic(t *testing.T) {
	t.Parallel()

	broker := new(throttledTopic)
	broker.Down.Store(true)
	ib, ids := leaveBacklog(t, broker)

	broker.Down.Store(false)
	fixture.StartUpkeep(t, ib)

	last := ids[len(ids)-1]
	require.Eventually(t, "the last output has gone out", func() bool { return slices.Contains(broker.Sent(), last) })
	require.Equal(t, "it has waited for only a few passes", slices.Index(broker.Sent(), last) < 10, true)
}
