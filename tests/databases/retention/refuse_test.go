package retention_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/oklog/ulid"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func idOf(t time.Time) string { return ulid.MustNew(ulid.Timestamp(t), zeros{}).String() }

func TestRefuseOlderThan(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "an old event that is not on record is refused, and leaves no record", withSmallPool(func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, inbox.WithRetention(2*time.Hour), inbox.WithRefuseOlderThan(time.Hour))
		old := idOf(time.Now().Add(-61 * time.Minute))

		for range 2 {
			_, err := s.deliver(old)
			require.ErrorIs(t, err, inbox.ErrTooOld)
			require.ErrorNames(t, err, "WithRefuseOlderThan(1h0m0s)", old)
		}

		s.RequireOnce(t)
		s.requireRows(t, "inbox", 0)
		s.requireRows(t, "inbox_payloads", 0)

		s.process(t, idOf(time.Now().Add(-59*time.Minute)), "without a time", idOf(time.Now().Add(time.Hour)))
		s.requireRows(t, "inbox", 3)
	}))

	testdb.ForEachDialect(t, "an old event that is on record is a duplicate", withSmallPool(func(t *testing.T, db *testdb.DB) {
		old := idOf(time.Now().Add(-2 * time.Hour))
		newService(t, db).process(t, old)

		outputs, err := newService(t, db, inbox.WithRefuseOlderThan(time.Hour)).deliver(old)
		require.OK(t, err)
		require.Equal(t, "outputs", len(outputs), 1)
	}))

	testdb.ForEachDialect(t, "in store-then-process, an old event becomes a dead letter and is not dispatched", withSmallPool(func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, inbox.WithRefuseOlderThan(time.Hour))
		pubSub := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, watermill.NopLogger{})
		old, young := idOf(time.Now().Add(-2*time.Hour)), idOf(time.Now())

		messages, _ := fixture.Subscribe(t, s.Inbox, pubSub, inbox.WithOrderingKey(func(*message.Message) string { return "one" }))

		for range 2 {
			require.OK(t, pubSub.Publish("orders", message.NewMessage(old, []byte("payload"))))
		}

		require.OK(t, pubSub.Publish("orders", message.NewMessage(young, nil)))

		msg := require.Await(t, "the event behind it", messages)
		require.Equal(t, "event", msg.UUID, young)
		msg.Ack()

		dead := testdb.Dead(t, s.Inbox)
		require.Equal(t, "dead letters", len(dead), 1)
		require.Equal(t, "payload", string(dead[0].Message.Payload), "payload")
		require.ErrorNames(t, errorOf(dead[0]), "too old", "WithRefuseOlderThan")

		died := s.died.All()
		require.Equal(t, "deaths that the hook was told of", len(died), 1)
		require.ErrorIs(t, died[0], inbox.ErrTooOld)

		n, err := s.Inbox.Requeue(t.Context(), dead[0].Key) // by an operator who has checked it
		require.OK(t, err)
		require.Equal(t, "requeued", n, 1)

		msg = require.Await(t, "the requeued event", messages)
		require.Equal(t, "event", msg.UUID, old)
		msg.Ack()
	}))
}
