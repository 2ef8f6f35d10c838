package onfailure_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// charging calls a payment provider once, and another service, before it fails or writes.
func (s *station) charging(calls map[string]int) func(run int, msg *message.Message) ([]*message.Message, error) {
	call := func(msg *message.Message, step string, then error) (string, error) {
		result, err := inbox.Once(msg.Context(), step, func(context.Context) ([]byte, error) {
			s.mu.Lock()
			defer s.mu.Unlock()

			calls[step]++

			return fmt.Appendf(nil, "%s %d", step, calls[step]), then
		})

		return string(result), err
	}

	return func(run int, msg *message.Message) ([]*message.Message, error) {
		var notYet error
		if run < 3 {
			notYet = errNoCustomer
		}

		receipt, err := call(msg, "charge", nil)
		if err != nil || receipt != "charge 1" {
			return nil, errors.Join(err, fmt.Errorf("got receipt %q", receipt))
		}

		if _, err := call(msg, "notify", notYet); err != nil {
			return nil, err
		}

		if run < 5 {
			return nil, errNoCustomer
		}

		return nil, nil
	}
}

func TestStepsOfAHandler(t *testing.T) {
	t.Parallel()

	forEachMode(t, "that have succeeded are not repeated by the next attempt", func(t *testing.T, s *station) {
		calls := make(map[string]int)
		s.plain = true
		s.then = s.charging(calls)
		s.start(t)
		s.deliver(t, "e1")
		s.awaitDone(t, "e1", 5)
		require.Equal(t, "calls", calls, map[string]int{"charge": 1, "notify": 3})
		s.RequireOnce(t, "e1")

		for e, err := range s.inbox.Entries(t.Context(), inbox.Filter{Keys: []inbox.Key{keyOf("e1")}}) {
			require.OK(t, err)
			require.Equal(t, "steps on record", e.Steps, []string{"charge", "notify"})
		}

		s.Exec(t, "UPDATE "+s.Table("inbox")+" SET processed_at = '2001-01-01 00:00:00.000'")
		_, err := s.inbox.Purge(t.Context(), time.Minute)
		require.OK(t, err)
		require.Equal(t, "steps after the purge", s.Count(t, "inbox_steps"), 0)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "are not undone with the transaction of the middleware", func(t *testing.T, db *testdb.DB) {
		calls := make(map[string]int)
		s := newStation(t, db)
		s.then = s.charging(calls)
		s.start(t)
		s.deliver(t, "e1")
		s.awaitDone(t, "e1", 5)
		require.Equal(t, "calls", calls, map[string]int{"charge": 1, "notify": 3})
		s.RequireOnce(t, "e1")
	})

	testdb.ForEachDialect(t, "are not called in a transaction if the pool or the database cannot keep them", withStation(func(t *testing.T, s *station) {
		s.SetMaxOpenConns(1)
		s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			_, err := inbox.Once(msg.Context(), "charge", func(context.Context) ([]byte, error) {
				t.Error("it is called")

				return nil, nil
			})

			return nil, inbox.Reject(msg.Context(), err)
		}
		s.start(t)
		s.deliver(t, "e1")

		advice := "SetMaxOpenConns"
		if s.Engine == testdb.SQLite {
			advice = "Subscriber"
		}

		s.awaitDeadLetter(t, "charge", advice)
	}))

	testdb.ForEachDialect(t, "need names of their own", withStation(func(t *testing.T, s *station) {
		s.plain, s.opts = true, []inbox.SubscriberOption{inbox.WithMaxAttempts(1)}
		s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			for _, step := range []string{"charge", "charge"} {
				if _, err := inbox.Once(msg.Context(), step, func(context.Context) ([]byte, error) { return nil, nil }); err != nil {
					return nil, inbox.Reject(msg.Context(), err)
				}
			}

			return nil, nil
		}
		s.start(t)
		s.deliver(t, "e1")
		s.awaitDeadLetter(t, "charge", "another step")
	}))

	t.Run("are refused outside of a handler, and without a name or a function", func(t *testing.T) {
		t.Parallel()

		call := func(context.Context) ([]byte, error) { return nil, nil }
		for _, args := range []struct {
			step string
			fn   func(context.Context) ([]byte, error)
		}{{"charge", call}, {"", call}, {"a\x00", call}, {"charge", nil}} {
			_, err := inbox.Once(t.Context(), args.step, args.fn)
			require.ErrorNames(t, err, "Once")
		}
	})
}

const childVariable = "INBOX_TEST_STEPS_CHILD"

// childSpec configures a process that handles one stored event in three steps, and stops for ever at one place.
type childSpec struct {
	process.Database

	Calls  string
	StopAt int
}

// run writes a line to a file for each call, as another service would note it.
func (c childSpec) run() error {
	db, err := c.Open()
	if err != nil {
		return err
	}

	s := &station{DB: db}
	if s.inbox, err = db.NewInbox(); err != nil {
		return err
	}

	sub, err := s.inbox.Subscriber(billing, running.NewBroker(), inbox.WithLease(300*time.Millisecond))
	if err != nil {
		return err
	}

	messages, err := sub.Subscribe(context.Background(), orders)
	if err != nil {
		return err
	}

	place := 0
	pass := func() {
		if place++; place == c.StopAt {
			fmt.Println("stopped")
			select {}
		}
	}

	handle := func(msg *message.Message) error {
		place = 0

		for _, step := range []string{"one", "two", "three"} {
			pass()

			if _, err := inbox.Once(msg.Context(), step, func(context.Context) ([]byte, error) { return nil, note(c.Calls, step) }); err != nil {
				return err
			}
		}

		pass()

		return nil
	}

	for msg := range messages {
		if err := handle(msg); err != nil { // on a busy machine the lease may end
			msg.Nack()

			continue
		}

		msg.Ack()
		fmt.Println("done")
	}

	return nil
}

func note(file, line string) error {
	f, err := os.OpenFile(file, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}

	_, err = f.WriteString(line + "\n")

	return errors.Join(err, f.Close())
}

func TestSIGKILLBetweenAnyTwoSteps(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.MySQL}, "repeats none that is on record", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		_, stop := fixture.Subscribe(t, s.inbox, s.broker)
		s.deliver(t, "e1")
		stop()

		calls := t.TempDir() + "/calls"

		for place := 1; place <= 4; place++ {
			child := process.Start(t, childVariable, childSpec{process.DatabaseOf(db), calls, place})
			require.Equal(t, "the child", require.Await(t, "the child", child.Lines), "stopped")
			child.Kill(t)
		}

		child := process.Start(t, childVariable, childSpec{process.DatabaseOf(db), calls, 0})
		require.Equal(t, "the child", require.Await(t, "the child", child.Lines), "done")
		child.Kill(t)

		text, err := os.ReadFile(calls)
		require.OK(t, err)

		lines := strings.Fields(string(text))
		slices.Sort(lines)
		require.Equal(t, "calls", lines, []string{"one", "three", "two"})
	})
}
