package habits_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func (s *service) chargeAt(level sql.IsolationLevel, msg *message.Message) error {
	tx, err := s.Inbox.DB().BeginTx(msg.Context(), &sql.TxOptions{Isolation: level})
	if err != nil {
		return err
	}

	return errors.Join(s.WriteEffect(msg.Context(), tx, msg.UUID), tx.Commit())
}

func (s *service) chargeStrictly(msg *message.Message) error {
	return s.chargeAt(sql.LevelSerializable, msg)
}

// SQLite grants every level.
func TestAStricterBeginTx(t *testing.T) {
	t.Parallel()

	for name, react := range reactions {
		testdb.ForEach(t, testdb.Servers, "is refused the second time if the handler "+name, func(t *testing.T, db *testdb.DB) {
			s := newService(t, pauseFor(t, db, time.Hour))
			stop := s.start(t, func(msg *message.Message) error { return react(msg.Context(), s.chargeStrictly(msg)) })

			s.deliver(t, "e1")
			require.Equal(t, "lines after the first failure", s.Log.Count("stricter-level"), 0)

			require.Equal(t, "the second answer", s.deliver(t, "e1"), "nacked")
			require.Equal(t, "lines with the call site", len(s.Log.Warnings("stricter-level", "level_test.go", "billing")), 1)

			waiting := s.send(context.Background(), "e1")

			stop()
			require.Equal(t, "the answer in the pause", require.Await(t, "the shutdown", waiting), "nacked")
			require.Equal(t, "calls", s.calls.Load(), 2)
		})
	}

	testdb.ForEach(t, testdb.Servers, "costs Retry two calls", func(t *testing.T, db *testdb.DB) {
		s := newService(t, pauseFor(t, db, time.Hour))
		s.start(t, s.chargeStrictly, inbox.FailuresOnly(s.poisonQueue(t)), retry, s.Inbox.Middleware)

		require.Equal(t, "the answer", s.deliver(t, "e1"), "acked")
		require.Equal(t, "messages", s.sent.Topics(), []string{"poison"})
		require.Equal(t, "calls", s.calls.Load(), 2)
	})

	testdb.ForEach(t, testdb.Servers, "lets the next call fall back to a weaker level", func(t *testing.T, db *testdb.DB) {
		s := newService(t, pauseFor(t, db, time.Hour))
		s.start(t, func(msg *message.Message) error {
			if isFirstCall := s.calls.Load()%2 == 1; isFirstCall {
				return errors.Join(s.chargeStrictly(msg), s.chargeStrictly(msg))
			}

			return s.chargeAt(sql.LevelDefault, msg)
		}, inbox.FailuresOnly(s.poisonQueue(t)), retry, s.Inbox.Middleware)

		for n := range 4 {
			require.Equal(t, "the answer", s.deliver(t, fmt.Sprint("e", n)), "acked")
		}

		db.RequireOnce(t, "e0", "e1", "e2", "e3")
		s.Log.RequireWarnings(t)
	})

	testdb.ForEach(t, testdb.Servers, "fails without a pause after a waiver", func(t *testing.T, db *testdb.DB) {
		s := newService(t, pauseFor(t, db, time.Hour), inbox.WithoutWarnings("stricter-level"))
		s.start(t, s.chargeStrictly)

		for range 3 {
			require.Equal(t, "the answer", s.deliver(t, "e1"), "nacked")
		}

		require.Equal(t, "calls", s.calls.Load(), 3)
		require.Equal(t, "lines", s.Log.Count("stricter-level"), 0)
	})

	testdb.ForEach(t, testdb.Servers, "succeeds with the option that the line names", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, inbox.WithConsumerTxOptions("billing", &sql.TxOptions{Isolation: sql.LevelSerializable}))
		s.start(t, s.chargeStrictly)

		require.Equal(t, "the answer", s.deliver(t, "e1"), "acked")
		db.RequireOnce(t, "e1")
	})
}
