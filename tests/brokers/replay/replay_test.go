// Package replay_test follows docs/replay.md on Kafka and JetStream, with two instances and a second consumer.
package replay_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestMain(m *testing.M) {
	running.SetParallel(8) // the tests mostly wait for the brokers
	leaks.Verify(m, leaks.OfBrokerClients()...)
}

func TestAWindowAfterABug(t *testing.T) {
	t.Parallel()

	onEveryBroker(t, func(t *testing.T, s *service) {
		faulty := s.deploy("faulty")
		s.publish(faulty, "old-1", "old-2")
		rewindTo := mark(t)
		s.publish(faulty, "before-1", "before-2")
		since := mark(t)
		s.publish(faulty, "damaged-1", "damaged-2")
		until := mark(t)
		s.publish(faulty, "after-1", "after-2")

		faulty.stop()

		count := s.count(since) + " " + quote(t, "--until") + " " + until
		s.forget(count, "2 events")
		s.db.Exec(t, "DELETE FROM "+s.db.Table("effects")+" WHERE event LIKE 'faulty damaged-%'")
		s.rewind(rewindTo)

		corrected := s.deploy("corrected")
		corrected.await("view", "before-1", "before-2", "damaged-1", "damaged-2", "after-1", "after-2")
		corrected.await("audit", s.published...)
		s.publish(corrected, "new")
		require.Equal(t, "a delivery from before the rewind's time", corrected.hasAcked("view", "old-1"), false)
		s.requireView("faulty old-1", "faulty old-2", "faulty before-1", "faulty before-2",
			"corrected damaged-1", "corrected damaged-2", "faulty after-1", "faulty after-2", "corrected new")

		// The replayed events now have later times, so only a command without --until finds them.
		s.inbox(count, 1, "0 events to forget")
		s.inbox(s.count(since), 1, "5 events to forget")
	})
}

func TestAWholeReadModel(t *testing.T) {
	t.Parallel()

	onEveryBroker(t, func(t *testing.T, s *service) {
		first := s.deploy("first")
		s.publish(first, "a", "b", "c", "erased")
		s.inbox("inbox erase erased --consumer view --source "+s.topic+" --yes", 0, "1 erased")

		first.stop()
		s.db.Exec(t, "DELETE FROM "+s.db.Table("effects")+" WHERE event LIKE 'first %'")

		// A replay alone restores nothing, and the log says why.
		s.rewind(start)
		alone := s.deploy("alone")
		alone.await("view", s.published...)
		s.requireView()
		require.Eventually(t, "the notice", func() bool { return alone.hasNoted("skipped-duplicates", "view", "replay.md") })
		alone.stop()

		quote(t, "with `--all` instead of `--since`")
		s.forget("inbox forget --consumer view --all", "3 events")
		s.rewind(start)

		second := s.deploy("second")
		second.await("view", s.published...)
		second.await("audit", s.published...)
		s.publish(second, "new")
		s.requireView("second a", "second b", "second c", "second new")
	})
}
