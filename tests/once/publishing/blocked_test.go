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

// leaveBacklog saves three pages of outputs for one topic, and a last output for another topic. It leaves broker down.
func leaveBacklog(t *testing.T, broker *running.Recorder) (_ *inbox.Inbox, ids []string) {
	broker.FailWith(fixture.ErrBrokerDown)

	db := testdb.Open(t, testdb.Default())
	db.SetDuration(t, "Resend", 30*time.Millisecond)

	s, ids := fixture.New(t, db, fixture.Consumer("billing")), running.Numbered("%03d", 301)

	events := fixture.NewPublisher(t, s.Inbox, "events", broker)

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

	broker := new(running.Recorder)
	ib, ids := leaveBacklog(t, broker)

	broker.FailNext(1, fixture.ErrBrokerDown) // it comes back just after its next refusal
	fixture.StartUpkeep(t, ib)

	require.Eventually(t, "all outputs have gone out", func() bool { return len(broker.UUIDs()) >= len(ids) })
	require.Equal(t, "their order", broker.UUIDs(), ids)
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

func TestAThrottledTopicDoesNotStarveALaterTopic(t *testing.T) {
	t.Parallel()

	var calls atomic.Int64

	broker := &running.Recorder{Before: func(topic string, _ ...*message.Message) error {
		if topic == "topic0" && calls.Add(1)%2 == 1 { // every second message
			return fixture.ErrBrokerDown
		}

		return nil
	}}
	ib, ids := leaveBacklog(t, broker)

	broker.FailWith(nil)
	fixture.StartUpkeep(t, ib)

	last := ids[len(ids)-1]
	require.Eventually(t, "the last output has gone out", func() bool { return slices.Contains(broker.UUIDs(), last) })
	require.Equal(t, "it has waited for only a few passes", slices.Index(broker.UUIDs(), last) < 10, true)
}
