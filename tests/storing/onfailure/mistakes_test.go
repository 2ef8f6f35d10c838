package onfailure_test

import (
	"database/sql"
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// captureErrors gives the station an inbox with a logger, and returns a function that counts logged errors by their text.
func (s *station) captureErrors(t *testing.T) func(text string) int {
	t.Helper()

	logger := fixture.NewLog()
	s.inbox = s.New(t, inbox.WithLogger(logger))

	return func(text string) int { return len(logger.Warnings(text)) }
}

func TestWiringMistakes(t *testing.T) {
	t.Parallel()

	sqlite := []testdb.Engine{testdb.SQLite}
	ignore := func(ids ...string) []message.HandlerMiddleware {
		return []message.HandlerMiddleware{func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				if slices.Contains(ids, msg.UUID) {
					return nil, nil
				}

				return h(msg)
			}
		}}
	}

	for warning, wire := range map[string]func(s *station){
		"no-transaction": func(s *station) { s.outer = ignore("e1", "e2") },
		"unkept-outputs": func(s *station) { s.pub = running.Failing(nil) },
		"second-intx": func(s *station) {
			s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
				return nil, inbox.InTx(msg.Context(), func(*sql.Tx) error { return nil })
			}
		},
	} {
		testdb.ForEach(t, sqlite, "are logged once: "+warning, func(t *testing.T, db *testdb.DB) {
			s := newStation(t, db)
			logged := s.captureErrors(t)
			s.plain = true
			wire(s)
			s.start(t)
			s.deliver(t, "e1", "e2")
			require.Equal(t, "warnings", logged(warning), 1)
		})
	}

	testdb.ForEach(t, sqlite, "do not include ignoring some events", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		logged := s.captureErrors(t)
		s.plain, s.outer = true, ignore("e2")
		s.start(t)
		s.deliver(t, "e1", "e2", "e1")
		require.Equal(t, "errors", logged(""), 0)
	})
}
