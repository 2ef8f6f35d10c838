package onfailure_test

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const crashVariable = "INBOX_TEST_CRASH_CHILD"

// crashSpec configures a process that handles stored messages, and exits in the handler of each killer.
type crashSpec struct {
	process.Database

	MaxAttempts int
	Killers     []string
}

func (c crashSpec) run() error {
	db, err := c.Open()
	if err != nil {
		return err
	}

	s := &station{DB: db, plain: true, runs: make(map[string]int)}
	s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
		if slices.Contains(c.Killers, msg.UUID) {
			os.Exit(3)
		}

		return nil, nil
	}

	if s.inbox, err = db.NewInbox(inbox.WithLogger(watermill.NopLogger{})); err != nil {
		return err
	}

	sub, err := s.inbox.Subscriber(billing, running.NewBroker(), inbox.WithMaxAttempts(c.MaxAttempts), inbox.WithLease(30*time.Second))
	if err != nil {
		return err
	}

	messages, err := sub.Subscribe(context.Background(), orders)
	if err != nil {
		return err
	}

	for msg := range messages {
		go func() {
			if _, err := s.handle(msg); err != nil {
				msg.Nack()
			} else {
				msg.Ack()
			}
		}()
	}

	return nil
}

func TestMessageThatKillsTheProcess(t *testing.T) {
	t.Parallel()

	for name, spec := range map[string]crashSpec{
		"is the only dead letter":                               {MaxAttempts: 3, Killers: []string{"e3"}},
		"is found beside another killer, with a single attempt": {MaxAttempts: 1, Killers: []string{"e0", "e9"}},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.PGX, testdb.MySQL, testdb.SQLite}, name, func(t *testing.T, db *testdb.DB) {
			s, spec := newStation(t, db), spec
			spec.Database = process.DatabaseOf(db)
			ids := s.storeBacklog(t, 40)

			child := process.Start(t, crashVariable, spec)

			require.EventuallyWithin(t, 3*require.Patience, "only dead letters are left", func() bool {
				select {
				case <-child.Lines: // closed: it has died
					s.expireLeases(t)

					child = process.Start(t, crashVariable, spec)
				default:
				}

				return len(s.dead(t)) == s.stored(t)
			})

			s.RequireOnce(t, slices.DeleteFunc(ids, func(id string) bool { return slices.Contains(spec.Killers, id) })...)
			require.Equal(t, "dead letters", len(s.dead(t)), len(spec.Killers))

			for _, letter := range s.dead(t) {
				require.ErrorNames(t, errors.New(letter.LastError), "the process died")
				require.Equal(t, "attempts", letter.Attempts, max(2, spec.MaxAttempts))
			}
		})
	}
}

// storeBacklog stores n messages without handling them, and returns their ids.
func (s *station) storeBacklog(t *testing.T, n int) (ids []string) {
	t.Helper()

	ids = running.Numbered("e%d", n)

	var backlog []*message.Message
	for _, id := range ids {
		backlog = append(backlog, newOrder(id))
	}

	fixture.StoreBacklog(t, s.inbox, backlog...)

	return ids
}

// expireLeases moves the end of each lease into the past, so that the test need not wait for it.
func (s *station) expireLeases(t *testing.T) {
	t.Helper()

	lease := map[inbox.Dialect]string{inbox.Postgres: "interval '30 seconds'", inbox.MySQL: "INTERVAL 30 SECOND", inbox.SQLite: "30000"}
	s.Exec(t, "UPDATE "+s.Table("inbox_payloads")+" SET due_at = due_at - "+lease[s.Engine.Dialect]+" WHERE owner IS NOT NULL")
}

func TestRedeliveredMessage(t *testing.T) {
	t.Parallel()

	for _, mark := range []string{"_watermill_amqp_redelivered", "nats_redelivered"} {
		testdb.ForEachDialect(t, "is stored before its attempt and acked after it, with "+mark, withStation(func(t *testing.T, s *station) {
			s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
				if n := s.storedIn(msg.Context()); n != 1 {
					t.Errorf("%d messages are stored during the attempt", n)
				}

				return nil, nil
			}
			s.start(t)

			for range 2 {
				msg := message.NewMessage("e1", nil)
				msg.Metadata.Set(mark, "true")
				running.Publish(t, s.broker, orders, msg)
				s.RequireOnce(t, "e1")
			}

			require.Equal(t, "stored messages", s.stored(t), 0)
		}))
	}
}
