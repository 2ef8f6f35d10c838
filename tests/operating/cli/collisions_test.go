package cli_test

import (
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestCollisionLetters(t *testing.T) {
	t.Parallel()

	collide := func(t *testing.T, broker running.Broker) {
		t.Helper()

		broker.Deliver(t, message.NewMessage("e1", []byte("placed")))
		broker.Deliver(t, message.NewMessage("e1", []byte("paid")))
	}

	testdb.ForEach(t, pgxAndSQLite, "are shown apart, and requeued only with --collisions", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, reactSoon)

		s := newStation(t, db)
		broker, _ := s.serve(t, func(*message.Message) error { return nil })
		collide(t, broker)
		letter := testdb.Dead(t, s.ib)[0].Key.String()

		status, _ := s.run(t, done, "status", "--fail-if-dead=1")
		require.Contains(t, status, `billing has 1 collision letter, not counted as dead: inbox dead --error "collision letter"`)

		listed, _ := s.run(t, done, "dead", "--error", "collision letter")
		require.Contains(t, listed, letter, "not attempted")

		for _, args := range [][]string{{"requeue", letter}, {"retry", letter}, {"requeue", "--all", "--yes"}} {
			_, said := s.run(t, negative, args...)
			require.Contains(t, said, "needs inbox requeue --collisions")
		}

		testdb.Bury(t, s.ib, "mailer", "orders", errors.New("declined"), message.NewMessage("e2", nil))

		_, counted := s.run(t, negative, "requeue", "--collisions", "--all")
		require.Contains(t, counted, "1 collision letter matches")

		s.run(t, done, "requeue", "--collisions", "--all", "--yes")
		require.Eventually(t, "the letter is processed", func() bool { return db.Count(t, "inbox_payloads") == 1 })
		require.Equal(t, "the remaining dead letter", testdb.Dead(t, s.ib)[0].Event.ID, "e2")
	})

	testdb.ForEach(t, pgxAndSQLite, "of the middleware alone are refused", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		collide(t, s.serveUnderMiddleware(t, s.charge))
		letter := testdb.Dead(t, s.ib)[0].Key.String()

		_, said := s.run(t, negative, "requeue", "--collisions", letter)
		require.Contains(t, said, "publish the payload under a new id, and discard the letter")

		s.run(t, done, "discard", letter)
	})
}
