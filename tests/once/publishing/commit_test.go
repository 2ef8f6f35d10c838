package publishing_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestCommit(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "messages go out after the commit, in order, and not again for a duplicate", withService(func(t *testing.T, s *service) {
		commands := fixture.NewPublisher(t, s.Inbox, "commands", s.broker)

		s.broker.before = func(*message.Message) error { // as a receiver reads the row
			return s.QueryRow("SELECT event FROM " + s.Table("effects")).Scan(new(string))
		}

		handler := s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			ctx, last := msg.Context(), newMessage(msg.Context(), "4")
			last.Metadata.Set("k\x00", "\xff")

			return []*message.Message{newMessage(ctx, "returned")}, errors.Join(s.publish(ctx, "1"), s.Write(ctx, "e1"),
				commands.Publish("ship", newMessage(ctx, "2"), newMessage(ctx, "3")), s.events.Publish("audit", last))
		})

		for range 2 {
			returned, err := handler(message.NewMessage("e1", nil))
			require.OK(t, err)
			require.Equal(t, "returned messages", len(returned), 1)
		}

		s.RequireOnce(t, "e1")
		s.broker.require(t, "paid:1", "ship:2", "ship:3", "audit:4")
		require.Equal(t, "rows of outputs, since no router acks the returned message", s.Count(t, "inbox_outputs"), 1)
		s.Log.RequireWarnings(t)
		require.Equal(t, "metadata", s.broker.messages[3].Metadata.Get("k\x00"), "\xff")
	}))

	onOneDialect(t, "an attempt that fails, panics or skips publishes nothing", func(t *testing.T, s *service) {
		require.ErrorIs(t, s.Handle("e1", func(ctx context.Context) error { return errors.Join(s.publish(ctx, "failed"), errFailed) }), errFailed)
		require.OK(t, s.Handle("e1", func(ctx context.Context) error { return errors.Join(s.publish(ctx, "skipped"), inbox.ErrSkip) }))

		_, err := middleware.Recoverer(s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			panic(s.publish(msg.Context(), "panicked"))
		}))(message.NewMessage("e1", nil))
		require.ErrorNames(t, err, "panic")

		require.OK(t, s.Handle("e1", func(context.Context) error { return nil }))
		s.broker.require(t)
		require.Equal(t, "rows of outputs", s.Count(t, "inbox_outputs"), 0)
	})

	onOneDialect(t, "a failed InTx drops its own messages", func(t *testing.T, s *service) {
		inTx := func(ctx context.Context, payload string, result func() error) error {
			return inbox.InTx(ctx, func(*sql.Tx) error { return errors.Join(s.publish(ctx, payload), result()) })
		}
		succeed, fail := func() error { return nil }, func() error { return errFailed }

		require.OK(t, s.Handle("e1", func(ctx context.Context) error {
			before := s.publish(ctx, "before")
			_ = inTx(ctx, "failed", func() error { return errors.Join(inTx(ctx, "inside the failed", succeed), errFailed) })

			return errors.Join(before, inTx(ctx, "outer", func() error {
				_ = inTx(ctx, "failed inside", fail)

				return nil
			}))
		}))
		s.broker.require(t, "paid:before", "paid:outer")
	})

	onOneDialect(t, "a failed InTx does not silently drop the message of another goroutine", func(t *testing.T, s *service) {
		err := s.Handle("e1", func(ctx context.Context) error {
			_ = inbox.InTx(ctx, func(*sql.Tx) error {
				published := running.Go(func() error { return s.publish(ctx, "whose?") })

				return errors.Join(<-published, errFailed)
			})

			return nil
		})
		require.ErrorNames(t, err, "InTx", "goroutine")
		s.broker.require(t)
	})

	// Without an inbox, a message is no part of a repository's transaction, and services rely on that.
	onOneDialect(t, "a repository's rollback keeps the message that reports it", func(t *testing.T, s *service) {
		require.OK(t, s.Handle("e1", func(ctx context.Context) error {
			tx, err := s.Inbox.DB().BeginTx(ctx, nil)
			if err != nil {
				return err
			}

			return errors.Join(s.publish(ctx, "declined"), tx.Rollback())
		}))
		s.broker.require(t, "paid:declined")
	})

	onOneDialect(t, "a Retry inside the transaction publishes only its last call's messages", func(t *testing.T, s *service) {
		results := []error{errFailed, errFailed, nil}
		retry := middleware.Retry{MaxRetries: 2, InitialInterval: time.Millisecond}

		_, err := s.Inbox.Middleware(retry.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			result := results[0]
			results = results[1:]

			return nil, errors.Join(s.publish(msg.Context(), "1"), result)
		}))(message.NewMessage("e1", nil))
		require.OK(t, err)
		s.broker.require(t, "paid:1")
	})

	onOneDialect(t, "AfterCommit functions run first, and once even if publishing fails", func(t *testing.T, s *service) {
		s.broker.refuse("kept", 1)

		require.ErrorIs(t, s.Handle("e1", func(ctx context.Context) error {
			inbox.AfterCommit(ctx, func(ctx context.Context) { require.OK(t, s.publish(ctx, "after the commit")) })

			return s.publish(ctx, "kept")
		}), errBrokerDown)
		require.OK(t, s.Handle("e1", mustNotRun))
		s.broker.require(t, "paid:after the commit", "paid:kept")
	})
}
