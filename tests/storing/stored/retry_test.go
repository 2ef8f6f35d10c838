package stored_test

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/sony/gobreaker"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// nackAndSee nacks a message and returns the bounds of the pause that was given to it.
func nackAndSee(t testing.TB, db *testdb.DB, msg *message.Message) (r row, atLeast, atMost time.Duration) {
	t.Helper()

	before := time.Now()

	msg.Nack()
	r = awaitRelease(t, db, msg.UUID)

	const precision = 2 * time.Millisecond // of due_at, and between the clocks of one machine

	return r, time.Until(r.due) - precision, r.due.Sub(before) + precision
}

func TestRetry(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "pauses grow with each attempt, between half and all of it at random, up to the longest", pollingOften(func(t *testing.T, db *testdb.DB) {
		const initial, longest = 100 * time.Second, 300 * time.Second

		p := start(t, db.New(t), inbox.WithBackoff(initial, longest))
		ids := numbered("e", 5)
		p.store(t, ids...)

		for attempt, full := range []time.Duration{initial, 2 * initial, longest, longest, longest} {
			var pauses []time.Duration

			for range ids {
				msg := p.next(t)
				r, atLeast, atMost := nackAndSee(t, db, msg)
				require.Equal(t, "attempts", r.attempts, attempt+1)
				require.Equal(t, "dead", r.dead, false)

				if atMost < full/2 || atLeast > full {
					t.Errorf("attempt %d of %s: a pause of %s to %s, want between half and all of %s", attempt+1, msg.UUID, atLeast, atMost, full)
				}

				pauses = append(pauses, atMost)
			}

			if slices.Max(pauses)-slices.Min(pauses) < full/1000 {
				t.Errorf("attempt %d: pauses of %s are not random", attempt+1, pauses)
			}

			for _, id := range ids {
				setDue(t, db, id, -time.Second)
			}
		}
	}))

	testdb.ForEachDialect(t, "pauses grow while a circuit breaker refuses a message, though its attempts do not count", pollingOften(func(t *testing.T, db *testdb.DB) {
		const initial, most = 10 * time.Millisecond, 100

		refuses := inbox.RecordErrors(func(*message.Message) ([]*message.Message, error) { return nil, gobreaker.ErrOpenState })
		p := start(t, db.New(t), inbox.WithBackoff(initial, 10*time.Second))
		msg := p.receive(t, "e1")

		for refusals, pause := 1, initial; pause < 20*initial; refusals++ {
			if refusals > most {
				t.Fatalf("the pause after %d refusals is %s", most, pause)
			}

			_, err := refuses(msg)
			require.ErrorIs(t, err, gobreaker.ErrOpenState)

			nacked := time.Now()

			msg.Nack()
			msg = p.next(t)
			pause = time.Since(nacked)
		}

		require.Equal(t, "attempts", stored(t, db, "e1").attempts, 1)
	}))

	testdb.ForEachDialect(t, "a nacked message waits for its pause and then is dispatched again", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithBackoff(200*time.Millisecond, 200*time.Millisecond))
		p.store(t, "e1")

		r, _, _ := nackAndSee(t, db, p.next(t))
		msg := p.next(t)

		if early := time.Until(r.due); early > 2*time.Millisecond {
			t.Errorf("it comes %s early", early)
		}

		require.Equal(t, "payload", string(msg.Payload), "payload of e1")
		require.Equal(t, "attempts", stored(t, db, "e1").attempts, 2)
	}))

	testdb.ForEachDialect(t, "Requeue ends the pause of a message that waits, and touches none that is leased", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryNever, inbox.WithMaxAttempts(2))
		p.store(t, "e1")
		p.next(t).Nack()
		awaitRelease(t, db, "e1")

		waiting := testdb.Unfinished(t, p)

		retry := func(what string, want int64) {
			t.Helper()

			n, err := another(t, db).New(t).Requeue(t.Context(), waiting[0].Key, inbox.Key{})
			require.OK(t, err)
			require.Equal(t, what, n, want)
		}

		retry("waiting", 1)
		msg := p.next(t)
		require.Equal(t, "attempts", stored(t, db, "e1").attempts, 2)
		retry("leased", 0)
		msg.Nack()
		require.Equal(t, "dead", awaitRelease(t, db, "e1").dead, true)
		retry("dead", 1)
	}))

	testdb.ForEachDialect(t, "Requeue keeps the order of a key", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), byLetters, retryNever)
		p.store(t, "k1", "k2")
		p.next(t).Nack()
		awaitRelease(t, db, "k1")

		entries := testdb.Unfinished(t, p)
		n, err := p.Requeue(t.Context(), entries[0].Key, entries[1].Key)
		require.OK(t, err)
		require.Equal(t, "retried", n, 1)
		p.requireDispatched(t, "k1", "k2")
	}))

	// MassTransit 4299
	testdb.ForEachDialect(t, "a message that waits holds no connection and no other message up", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryNever, inbox.WithConcurrency(1))
		ids := numbered("e", 5)
		p.store(t, ids...)

		for range ids {
			p.next(t).Nack()
		}

		for _, id := range ids {
			awaitRelease(t, db, id)
		}

		require.Eventually(t, "no connection is in use", func() bool { return db.Stats().InUse == 0 })
	}))

	testdb.ForEachDialect(t, "the last error that the middleware or InTx saw is kept", pollingOften(func(t *testing.T, db *testdb.DB) {
		ib := db.New(t)
		p := start(t, ib, retryNever)
		p.store(t, "e1")

		handler := func(err error) message.HandlerFunc {
			return ib.Middleware(func(*message.Message) ([]*message.Message, error) {
				if err == nil {
					panic("oops")
				}

				return nil, err
			})
		}
		hostile := "line\nbreak \x00\xff" + strings.Repeat("x", 10_000)
		fail := func(how func(msg *message.Message)) (lastError string) {
			msg := p.next(t)
			how(msg)
			msg.Nack()

			lastError = awaitRelease(t, db, "e1").lastError
			setDue(t, db, "e1", -time.Second)

			return lastError
		}

		require.Equal(t, "last error", fail(func(*message.Message) {}), "message was nacked")
		require.Equal(t, "last error", fail(func(msg *message.Message) { _, _ = handler(errBroken)(msg) }), "broken")
		require.Equal(t, "last error", fail(func(msg *message.Message) { _ = write(db, msg, errors.New("in InTx")) }), "in InTx")
		require.Equal(t, "last error", fail(func(*message.Message) {}), "in InTx") // the last one that was seen

		stored := fail(func(msg *message.Message) { _ = write(db, msg, errors.New(hostile)) })
		if !strings.HasPrefix(stored, `line\nbreak \x00\xff`) || len(stored) > 2000 {
			t.Errorf("last error of %d bytes: %.100q", len(stored), stored)
		}

		panicked := fail(func(msg *message.Message) {
			defer func() { _ = recover() }()

			_, _ = handler(nil)(msg)
		})
		if !strings.Contains(panicked, "panic") {
			t.Errorf("last error is %q", panicked)
		}
	}))

	testdb.ForEachDialect(t, "what a handler returns without the middleware is kept by RecordErrors", pollingOften(func(t *testing.T, db *testdb.DB) {
		var c told

		p := start(t, db.New(t, inbox.WithHooks(c.hooks())), retryNever)
		p.store(t, "e1")

		fail := func(handler message.HandlerFunc) (lastError string) {
			msg := p.next(t)

			func() {
				defer func() { _ = recover() }()

				_, _ = inbox.RecordErrors(handler)(msg)
			}()
			msg.Nack()

			lastError = awaitRelease(t, db, "e1").lastError
			setDue(t, db, "e1", -time.Second)

			return lastError
		}

		require.Equal(t, "last error", fail(func(msg *message.Message) ([]*message.Message, error) {
			_ = write(db, msg, errBroken)

			return nil, errors.New("out of paper")
		}), "out of paper")
		require.Equal(t, "last error", fail(func(*message.Message) ([]*message.Message, error) { panic("oops") }), "handler panicked: oops")
		require.Equal(t, "hooks", c.Take(), []string{"failed billing e1: out of paper", "failed billing e1: handler panicked: oops"})

		_, err := inbox.RecordErrors(func(*message.Message) ([]*message.Message, error) { return nil, errBroken })(message.NewMessage("e2", nil))
		require.ErrorIs(t, err, errBroken) // of a message that is not stored
	}))

	testdb.ForEachDialect(t, "a handler that ends its goroutine is called again", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryNever)
		msg := p.receive(t, "e1")
		go func() {
			_, _ = inbox.RecordErrors(func(*message.Message) ([]*message.Message, error) {
				runtime.Goexit()

				return nil, nil
			})(msg)
		}()

		require.Equal(t, "last error", awaitRelease(t, db, "e1").lastError, "handler ended its goroutine")
	}))

	// MassTransit 6006
	testdb.ForEachDialect(t, "one delivery counts as one attempt, however often it fails inside", pollingOften(func(t *testing.T, db *testdb.DB) {
		ib := db.New(t)
		p := start(t, ib, retryNever)
		msg := p.receive(t, "e1")
		for range 3 {
			require.ErrorIs(t, write(db, msg, errBroken), errBroken)
		}

		for range 3 { // as a Retry outside of the inbox does
			require.ErrorIs(t, returnInMiddleware(ib, msg, errBroken), errBroken)
		}

		msg.Nack()
		require.Equal(t, "attempts", awaitRelease(t, db, "e1").attempts, 1)
	}))
}

func TestManyFirstAttemptsThatFailTogether(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "do not keep the next ones from being leased", pollingOften(func(t *testing.T, db *testdb.DB) {
		const messages = 20

		logger := fixture.NewLog()
		p := start(t, db.New(t, inbox.WithLogger(logger)), inbox.WithStoreOnFailure(), inbox.WithConcurrency(1), retryAtOnce)

		var first []*message.Message

		for i := range messages {
			p.send(t, orders, delivery(fmt.Sprint("e", i)))
			first = append(first, p.next(t))
		}

		for _, msg := range first {
			msg.Nack()
		}

		for range messages {
			p.next(t).Ack()
		}

		awaitFinished(t, db, running.Numbered("e%d", messages)...)
		logger.RequireWarnings(t)
	}))
}

func TestNackAfterInTx(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "repeats nothing, and is logged", pollingOften(func(t *testing.T, db *testdb.DB) {
		logger := fixture.NewLog()
		p := start(t, db.New(t, inbox.WithLogger(logger)))
		msg := p.receive(t, "e1")
		require.OK(t, write(db, msg, nil))
		msg.Nack()
		awaitFinished(t, db, "e1")
		require.Eventually(t, "the log tells of the middleware", func() bool {
			lines := logger.Errors()

			return len(lines) == 1 && fixture.Matches(lines[0], "late-nack")
		})
		db.RequireOnce(t, "e1")
	}))
}
