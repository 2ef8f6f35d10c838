package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestCallsUnderSubscriber(t *testing.T) {
	t.Parallel()

	followInBothWirings(t, []remedy{{
		name:     "Subscriber for any call on SQLite",
		sections: []string{"docs/getting-started.md#choose-the-handlers", "docs/sqlite.md#sqlite"},
		engines:  []testdb.Engine{testdb.SQLite},
		run:      func(t *testing.T, s *shop) string { return sqliteRemedy{subscriber: s.follows}.run(t, s) },
		problem:  "the request is locked out",
		want:     "the request has written",
	}, {
		name:     "Once around each call",
		sections: []string{"docs/remote-calls.md#calls-to-other-services"},
		run:      mailAndPush,
		problem:  "3 mails, 3 pushes, map[0:1]",
		want:     "1 mails, 2 pushes, map[0:1]",
	}, {
		name:     "no Once around a poll",
		sections: []string{"docs/remote-calls.md#once"},
		run:      pollUntilReady,
		problem:  "1 polls, map[]",
		want:     "2 polls, map[0:1]",
	}, {
		name:     "returning the error of Once",
		sections: []string{"docs/remote-calls.md#once"},
		run:      pushWhileOnceFails,
		problem:  "0 pushes, map[0:1]",
		want:     "1 pushes, map[0:1]",
	}, {
		name:     "logging an optional call's error inside Once",
		sections: []string{"docs/remote-calls.md#once"},
		run:      pushToARefusedDevice,
		problem:  "5 pushes, map[]",
		want:     "1 pushes, map[0:1]",
	}})

	follow(t, []remedy{{
		name:     "the shortest mailer",
		sections: []string{"docs/store-then-process.md#add-it"},
		run:      runTheShortestMailer,
		want:     "5 calls, 4 mails",
	}})
}

// handleOneStoredOrder opens the service, runs calls under Subscriber, and then writes the order in InTx.
func (s *shop) handleOneStoredOrder(calls func(ctx context.Context) error) {
	s.t.Helper()
	s.openForSlowHandler()

	opts := []inbox.SubscriberOption{inbox.WithMaxAttempts(5), inbox.WithBackoff(time.Millisecond, time.Millisecond)}
	if !s.isOrdinary {
		opts = append(opts, inbox.WithPoisonQueue(s.events, "poison"))
	}

	s.startStoredBilling(func(msg *message.Message) error {
		if err := calls(msg.Context()); err != nil {
			return err
		}

		return inbox.InTx(msg.Context(), func(*sql.Tx) error { return s.charge(msg) })
	}, opts...)
	s.deliver(newOrder(0))
	require.Eventually(s.t, "the event's end", func() bool { return len(s.db.Effects(s.t))+len(testdb.Dead(s.t, s.ib)) > 0 })
}

// mailAndPush fails the first push, and then the step after the calls.
func mailAndPush(t *testing.T, s *shop) string {
	var mails, pushes, attempts atomic.Int32

	call := func(ctx context.Context, name string, fn func() error) error {
		if !s.follows {
			return fn()
		}

		_, err := inbox.Once(ctx, name, func(context.Context) ([]byte, error) { return nil, fn() })

		return err
	}

	failIf := func(fails bool) error {
		if fails {
			return errFirstAttempt
		}

		return nil
	}

	s.handleOneStoredOrder(func(ctx context.Context) error {
		attempt := attempts.Add(1)

		if err := call(ctx, "mail", func() error { return failIf(mails.Add(1) == 0) }); err != nil {
			return err
		}

		if err := call(ctx, "push", func() error { return failIf(pushes.Add(1) == 1) }); err != nil {
			return err
		}

		return failIf(attempt == 2)
	})

	return fmt.Sprint(mails.Load(), " mails, ", pushes.Load(), " pushes, ", s.db.Effects(t))
}

// pollUntilReady asks a service whose second answer is "ready".
func pollUntilReady(t *testing.T, s *shop) string {
	var polls atomic.Int32

	poll := func(context.Context) ([]byte, error) {
		if polls.Add(1) == 1 {
			return []byte("pending"), nil
		}

		return []byte("ready"), nil
	}

	s.handleOneStoredOrder(func(ctx context.Context) (err error) {
		var status []byte

		if s.follows {
			status, err = poll(ctx)
		} else {
			status, err = inbox.Once(ctx, "status", poll)
		}

		if err == nil && string(status) != "ready" {
			return errors.New("not ready")
		}

		return err
	})

	return fmt.Sprint(polls.Load(), " polls, ", s.db.Effects(t))
}

// pushWhileOnceFails lets web requests hold the whole pool until the first call of Once has given up.
func pushWhileOnceFails(t *testing.T, s *shop) string {
	var pushes, attempts atomic.Int32

	s.expected = []string{"poll-failed"}
	s.handleOneStoredOrder(func(ctx context.Context) error {
		if attempts.Add(1) == 1 {
			defer s.fillThePool()()

			var cancel context.CancelFunc

			ctx, cancel = context.WithTimeout(ctx, shortLockWait)
			defer cancel()
		}

		_, err := inbox.Once(ctx, "push", func(context.Context) ([]byte, error) {
			pushes.Add(1)

			return nil, nil
		})
		if s.follows {
			return err
		}

		return nil // after a log line
	})

	return fmt.Sprint(pushes.Load(), " pushes, ", s.db.Effects(t))
}

func (s *shop) fillThePool() (release func()) {
	conns := make([]*sql.Conn, s.pool.Stats().MaxOpenConnections)

	for i := range conns {
		var err error

		conns[i], err = s.pool.Conn(s.t.Context())
		require.OK(s.t, err)
	}

	return func() {
		for _, conn := range conns {
			require.OK(s.t, conn.Close())
		}
	}
}

func pushToARefusedDevice(t *testing.T, s *shop) string {
	var pushes atomic.Int32

	s.handleOneStoredOrder(func(ctx context.Context) error {
		_, err := inbox.Once(ctx, "push", func(context.Context) ([]byte, error) {
			pushes.Add(1)

			if s.follows {
				return nil, nil // after a log line
			}

			return nil, errors.New("the device is refused")
		})

		return err
	})

	return fmt.Sprint(pushes.Load(), " pushes, ", s.db.Effects(t))
}

// runTheShortestMailer delivers each order three times. The answer to the first mail is lost.
func runTheShortestMailer(t *testing.T, s *shop) string {
	var mail provider

	s.ib = s.pool.New(t, inbox.WithLogger(s.log))

	require.OK(t, addMailer(s.router, s.ib, s.source, func(_ context.Context, _, key string) error {
		if mail.send(key) == 1 {
			return errFirstAttempt
		}

		return nil
	}))
	s.run()

	for number := range wave {
		order := newOrder(number)
		s.deliver(order, order, order)
	}

	s.db.AwaitEmptyQueue(t)

	calls, mails := mail.counts()

	return fmt.Sprint(calls, " calls, ", mails, " mails")
}
