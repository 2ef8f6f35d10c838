package habits_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const (
	sentAtOnce = "saw an outgoing message"
	joined     = "joined a message"
)

// announce publishes as most services do.
func (s *service) announce(topic string) error {
	return s.events.Publish(topic, message.NewMessage("announcement", nil))
}

func TestAMessageWithoutTheContext(t *testing.T) {
	t.Parallel()

	inTx := func(_ *service, ctx context.Context) error {
		return inbox.InTx(ctx, func(*sql.Tx) error { return nil })
	}
	write := func(s *service, ctx context.Context) error { return s.Write(ctx, "charge") }

	for name, c := range map[string]struct {
		before       func(s *service, ctx context.Context) error
		afterFailure int // messages that have gone out
		warning      string
	}{
		"after a write joins":                {write, 0, joined},
		"after InTx joins":                   {inTx, 0, joined},
		"before any write goes at once":      {func(*service, context.Context) error { return nil }, 1, sentAtOnce},
		"after a read goes at once":          {func(s *service, ctx context.Context) error { return s.read(ctx, "effects") }, 1, sentAtOnce},
		"after an UPDATE of no row does too": {func(s *service, ctx context.Context) error { return s.updateNoRow(ctx) }, 1, sentAtOnce},
	} {
		testdb.ForEachDialect(t, name, func(t *testing.T, db *testdb.DB) {
			s := newService(t, db, fixture.Consumer("billing"))
			handle := func(result error) error {
				return s.Handle("e1", func(ctx context.Context) error { return cmp.Or(c.before(s, ctx), s.announce("paid"), result) })
			}

			for range 2 {
				require.ErrorIs(t, handle(errInvalid), errInvalid)
			}

			require.Equal(t, "messages of two failed attempts", len(s.sent.Topics()), 2*c.afterFailure)

			for range 2 {
				require.OK(t, handle(nil))
			}

			require.Equal(t, "all messages", len(s.sent.Topics()), 2*c.afterFailure+1)
			s.Log.RequireWarnings(t, c.warning)
			s.Log.RequireOneWarning(t, "messages_test.go:")
		})
	}

	testdb.ForEachDialect(t, "does not overtake a message with the context", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.start(t, func(msg *message.Message) error { return cmp.Or(s.invoice(msg.Context()), s.announce("paid")) })

		require.Equal(t, "the answer", s.deliver(t, "e1"), "acked")
		require.Equal(t, "messages", s.sent.Topics(), []string{"invoices", "paid"})
	})

	testdb.ForEachDialect(t, "logs nothing after a quick commit, even if the inbox has repeated the handler", func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Joined", time.Hour)

		s := newService(t, db)
		s.start(t, func(msg *message.Message) error {
			err := cmp.Or(s.charge(msg), s.announce("paid"))
			_ = s.insertNull(msg.Context())

			return cmp.Or(err, s.read(msg.Context(), "effects"))
		})

		require.Equal(t, "the answer", s.deliver(t, "e1"), "acked")
		require.Equal(t, "messages", s.sent.Topics(), []string{"paid"})
		s.Log.RequireWarnings(t)
	})

	testdb.ForEachDialect(t, "is logged while it waits for a slow handler", func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Joined", time.Millisecond)

		s, proceed := newService(t, db), make(chan struct{})
		s.start(t, func(msg *message.Message) error {
			defer func() { <-proceed }()

			return cmp.Or(s.charge(msg), s.announce("progress"))
		})

		answer := s.send(t.Context(), "e1")
		require.Eventually(t, "the log line", func() bool { return s.Log.Count("is still waiting for the commit") == 1 })
		close(proceed)
		require.Equal(t, "the answer", require.Await(t, "the answer", answer), "acked")
		s.Log.RequireWarnings(t, joined)
	})

	testdb.ForEachDialect(t, "is logged if a failed InTx drops it", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, fixture.Consumer("billing"))
		require.OK(t, s.Handle("e1", func(ctx context.Context) error {
			_ = inbox.InTx(ctx, func(*sql.Tx) error { return cmp.Or(s.announce("booked"), errInvalid) })

			return s.invoice(ctx)
		}))

		require.Equal(t, "messages", s.sent.Topics(), []string{"invoices"})
		require.Equal(t, "log lines", s.Log.Count("was rolled back, and not sent"), 1)
	})

	testdb.ForEach(t, testdb.Servers, "of a step of Once goes out at once", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, fixture.Consumer("billing"))

		for _, result := range []error{errInvalid, nil} {
			require.ErrorIs(t, s.Handle("e1", func(ctx context.Context) error {
				err := s.Write(ctx, "charge")
				_, stepErr := inbox.Once(ctx, "mail", func(context.Context) ([]byte, error) { return nil, s.announce("mails") })

				return cmp.Or(err, stepErr, result)
			}), result)
			require.Equal(t, "messages", s.sent.Topics(), []string{"mails"})
		}
	})

	testdb.ForEachDialect(t, "does not announce a refusal as the event's failure", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.start(t, func(msg *message.Message) error {
			return errors.Join(s.chargeWithoutContext(msg), s.announce("failed"))
		})

		require.Equal(t, "the answer", s.deliver(t, "e1"), "nacked")
		require.Equal(t, "messages", s.sent.Topics(), nil)
	})
}

// Each handler is right on plain Watermill, and publishes with message.NewMessage in its error branch.
func TestAnErrorBranchThatPublishesNeedsNoChange(t *testing.T) {
	t.Parallel()

	for failure, fail := range map[string]func(s *service, ctx context.Context) error{
		"a malformed event": func(*service, context.Context) error { return errInvalid },
		"a rejected INSERT": (*service).insertNull,
		"a missing row":     func(s *service, ctx context.Context) error { return cmp.Or(s.updateNoRow(ctx), errInvalid) },
	} {
		for _, result := range []error{nil, errInvalid} {
			testdb.ForEachDialect(t, fmt.Sprint("after ", failure, " and returns ", result), func(t *testing.T, db *testdb.DB) {
				s := newService(t, db)
				s.start(t, acking(func(msg *message.Message) error {
					if fail(s, msg.Context()) != nil {
						return cmp.Or(s.announce("rejected"), result)
					}

					return nil
				}))

				require.Equal(t, "the answer", s.deliver(t, "e1"), "acked")
				require.Equal(t, "messages", s.sent.Topics(), []string{"rejected"})
			})
		}
	}

	testdb.ForEach(t, testdb.Postgres, "after a query's timeout", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.start(t, func(msg *message.Message) error {
			ctx, cancel := context.WithTimeout(msg.Context(), 200*time.Millisecond)
			defer cancel()

			return errors.Join(s.exec(ctx, "SELECT count(*) FROM generate_series(1, 300000000)"), s.announce("failed"))
		}, inbox.FailuresOnly(s.poisonQueue(t)), s.Inbox.Middleware)

		require.Equal(t, "the answer", s.deliver(t, "e1"), "acked")
		require.Equal(t, "messages", s.sent.Topics(), []string{"failed", "poison"})
	})

	testdb.ForEachDialect(t, "if it publishes first, and then goes on after a rejected INSERT", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.start(t, func(msg *message.Message) error {
			err := s.announce("started")
			_ = s.insertNull(msg.Context())

			return cmp.Or(err, s.charge(msg))
		})

		require.Equal(t, "the answer", s.deliver(t, "e1"), "acked")
		require.Equal(t, "messages", s.sent.Topics(), []string{"started"})
	})
}

func TestWhichMessagesWithoutTheContextStayRefused(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "a copy of the event before any write", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, fixture.Consumer("billing"))
		err := s.Handle("e1", func(context.Context) error { return s.events.Publish("later", message.NewMessage("e1", nil)) })

		require.ErrorNames(t, err, "the copy of the handled event at", "messages_test.go:", "a new id", "msg.Context()", "(publish-without-context)")
		require.Equal(t, "messages", s.sent.Topics(), nil)
	})

	testdb.ForEachDialect(t, "each message if writes may miss the transaction", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, fixture.Consumer("billing"), inbox.WithoutWarnings("write-without-context"))
		err := s.Handle("e1", func(ctx context.Context) error { return cmp.Or(s.Write(ctx, "charge"), s.announce("paid")) })

		require.ErrorNames(t, err, "the message at", "lacks the handler's context")
	})

	testdb.ForEachDialect(t, "none under the waiver", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, fixture.Consumer("billing"), inbox.WithoutWarnings("publish-without-context"))
		err := s.Handle("e1", func(ctx context.Context) error { return cmp.Or(s.Write(ctx, "charge"), s.announce("paid"), errInvalid) })

		require.ErrorIs(t, err, errInvalid)
		require.Equal(t, "messages", s.sent.Topics(), []string{"paid"})
		s.Log.RequireWarnings(t)
	})
}
