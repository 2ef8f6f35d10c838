package cli_test

import (
	"context"
	"regexp"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestTheLinkToAPoisonedEventOutlastsItsReport(t *testing.T) {
	t.Parallel()

	const absent = "has no record of it"

	s := newStation(t, testdb.Open(t, testdb.SQLite), fixture.Consumer("mailer"))
	s.process(t, "e1")

	for _, query := range []string{"consumer=billing", "consumer=billing&source=orders", "consumer=mailer&source=refunds"} {
		require.Contains(t, s.page(t, "event?id=e1&"+query), absent, "poison queue")
	}

	for _, query := range []string{"", "consumer=mailer", "consumer=mailer&source=orders"} {
		require.Lacks(t, s.page(t, "event?id=e1&"+query), absent)
	}
}

// startPoisoning delivers the event e1 to a handler that always fails, and returns a function that waits for the next
// poison copy.
func (s *station) startPoisoning(t testing.TB) (nextCopy func() *message.Message) {
	t.Helper()

	topics := running.NewPubSub(t)
	copies, err := topics.Subscribe(t.Context(), "poison")
	require.OK(t, err)

	events := fixture.NewPublisher(t, s.ib, "events", topics)
	orders := fixture.Serve(t, s.ib, fixture.WithoutOutputs(decline), inbox.WithMaxAttempts(1), inbox.WithPoisonQueue(events, "poison"))
	orders.Deliver(t, message.NewMessage("e1", []byte("order")))

	return func() *message.Message {
		msg := require.Await(t, "a poison copy", copies)
		msg.Ack()

		return msg
	}
}

func TestADeadLetterWithAPoisonCopy(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "says so wherever it can be requeued", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.bury(t, "e2")
		require.Lacks(t, s.page(t, "dead")+s.page(t, "event?id=e2"), "poison")

		s.startPoisoning(t)()
		require.Eventually(t, "the copy's record is deleted", func() bool { return db.Count(t, "inbox") == 2 })

		groups := s.page(t, "dead")
		require.Contains(t, groups, "copied for the poison topic")

		for _, path := range []string{"event?id=e1", "search?error=declined", regexp.MustCompile(`dead\?group=\w+`).FindString(groups)} {
			require.Contains(t, s.page(t, path), "A poison copy has gone out")
		}

		_, complaint := s.run(t, done, "show", "e1")
		requireLine(t, complaint, "a poison copy of "+keyOf("e1"))
	})

	t.Run("is no collision when it dies again after an edit", func(t *testing.T) {
		t.Parallel()

		log := fixture.NewLog()
		s := newStation(t, testdb.Open(t, testdb.SQLite), inbox.WithLogger(log))
		nextCopy := s.startPoisoning(t)
		first := nextCopy()
		letter := s.entry(t, "e1")
		require.OK(t, s.ib.RequeueEdited(t.Context(), letter.Key, letter.Revision, []byte("edited")))

		second := nextCopy()
		require.Equal(t, "the second payload", string(second.Payload), "edited")
		require.Equal(t, "the service's own collisions", log.Count("id-collision"), 0)

		collisions := func(consumer string, messages ...*message.Message) (n int) {
			ib := s.New(t, fixture.Consumer(consumer), inbox.WithHooks(inbox.Hooks{Collision: func(context.Context, inbox.Event) { n++ }}))
			for _, msg := range messages {
				require.OK(t, fixture.Handle(ib, msg.Copy(), func(context.Context) error { return nil }))
			}

			return n
		}

		require.Equal(t, "collisions in order", collisions("a", first, second), 0)
		require.Equal(t, "collisions in reverse", collisions("b", second, first), 0)

		second.Payload = []byte("another event")
		require.Equal(t, "collisions with inherited metadata", collisions("c", first, second), 1)
	})
}
