//go:build linux && !sharedservers

package vanished_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// patience covers two watches in a row.
func patience() time.Duration { return max(require.Patience, 180*second) }

func (s *service) deliver(t *testing.T, id string) {
	t.Helper()

	msg := message.NewMessage(id, nil)
	s.orders <- msg

	require.AwaitWithin(t, patience(), "the ack of "+id, msg.Acked())
}

// start runs the service without the README's Timeout, which would end the handler's own statements.
func (s *service) start(t *testing.T, h func(ctx context.Context, id string) error) {
	t.Helper()

	s.Start(t, s.orders, "orders", func(msg *message.Message) error { return h(context.WithoutCancel(msg.Context()), msg.UUID) })
}

func (s *service) requireHealthy(t *testing.T, events ...string) {
	t.Helper()
	s.direct.RequireOnce(t, events...)
	require.Equal(t, "poisoned", running.UUIDs(s.Poisoned()), nil)
}

// loseHostAtCommit drops the COMMIT. The host comes back after the close, and must then give up the session's claim.
func loseHostAtCommit(t *testing.T, s *service) {
	var calls atomic.Int32

	ended, began := make(chan func(), 1), time.Now()

	s.start(t, func(ctx context.Context, id string) error {
		err := s.Write(ctx, id)
		if calls.Add(1) == 1 {
			ended <- s.blackout(t)
		}

		return err
	})

	msg := message.NewMessage("e1", nil)
	s.orders <- msg

	end := require.Await(t, "the blackout", ended)

	require.EventuallyWithin(t, patience(), "the log line", func() bool { return s.Log.Count("vanished-host") > 0 })
	t.Log("closed after", time.Since(began).Round(time.Second))
	end()

	require.AwaitWithin(t, patience(), "the ack", msg.Acked())
	s.requireHealthy(t, "e1")
}

func TestAHostThatVanishesAtTheCommitCostsNoEvent(t *testing.T) {
	t.Parallel()
	forEachClient(t, loseHostAtCommit)
}

func TestAVanishedHostIsFoundInsideTLS(t *testing.T) {
	t.Parallel()

	for _, engine := range []testdb.Engine{testdb.PGX, testdb.MySQL} {
		t.Run(engine.Server(), func(t *testing.T) {
			t.Parallel()

			dsn := startWithTLS(t, engine)

			for name, c := range clients {
				if c.engine.Server() == engine.Server() {
					t.Run(name, func(t *testing.T) {
						t.Parallel()
						loseHostAtCommit(t, newService(t, c, testdb.OpenOn(t, c.engine, dsn)))
					})
				}
			}
		})
	}
}

func TestAServiceResumesAfterAFailoverBetweenTwoEvents(t *testing.T) {
	t.Parallel()

	forEachClient(t, func(t *testing.T, s *service) {
		s.start(t, s.Write)
		s.deliver(t, "before")

		began := time.Now()

		s.blackout(t)
		s.deliver(t, "after")
		t.Log("resumed after", time.Since(began).Round(time.Second))
		s.requireHealthy(t, "before", "after")
	})
}

// The failover has ended the outage before any probe, so only the close shows that the handler is not to blame.
func TestAHandlersStatementToAVanishedHostIsNoFailedAttempt(t *testing.T) {
	t.Parallel()

	forEachClient(t, func(t *testing.T, s *service) {
		var calls atomic.Int32

		h := s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			if calls.Add(1) == 1 {
				defer s.blackout(t)()
			}

			return nil, s.Write(msg.Context(), msg.UUID)
		})

		// Any other error is a nack. The old session keeps its claim until the close reaches the server.
		isInFlight := func(p middleware.RetryParams) bool { return errors.Is(p.Err, inbox.ErrInFlight) }
		retry := middleware.Retry{MaxRetries: 3, ShouldRetry: isInFlight}

		router := running.NewRouter(t)
		router.AddHandler("billing", "orders", s.orders, "unused", running.NewPubSub(t), retry.Middleware(h))
		running.Run(t, router)

		s.deliver(t, "e1")
		s.requireHealthy(t, "e1")
	})
}

// The host has acknowledged the statement, so only the kernel's keepalive probes, every 15 s, go unanswered.
func TestAHostThatVanishesBeforeItsAnswerCostsNoEvent(t *testing.T) {
	t.Parallel()

	if !*realTime && !running.All() {
		return
	}

	forEachClient(t, func(t *testing.T, s *service) {
		var calls atomic.Int32

		s.start(t, func(ctx context.Context, id string) error {
			if calls.Add(1) == 1 {
				s.line.Vanish()
				time.AfterFunc(time.Second, func() { s.blackout(t) })
			}

			return s.Write(ctx, id)
		})

		began := time.Now()

		s.deliver(t, "e1")
		t.Log("resumed after", time.Since(began).Round(time.Second))
		s.requireHealthy(t, "e1")
	})
}

func TestAShortBlackoutRepeatsNoHandler(t *testing.T) {
	t.Parallel()

	// The pause moves the blackout against the watch's checks and the kernel's keepalive probes. With -real-time, a blackout
	// after 11 s also delays the first ping, so the server's idle limit has the least time left.
	for _, pause := range []time.Duration{0, 1, 11, 14} {
		t.Run(fmt.Sprintf("after %d s", pause), func(t *testing.T) {
			t.Parallel()

			forEachClient(t, func(t *testing.T, s *service) {
				var calls atomic.Int32

				s.start(t, func(ctx context.Context, id string) error {
					calls.Add(1)
					<-time.After(pause * second)
					time.AfterFunc(40*second, s.blackout(t))

					return s.Write(ctx, id)
				})
				s.deliver(t, "e1")

				require.Equal(t, "calls", calls.Load(), 1)
				s.requireHealthy(t, "e1")
			})
		})
	}
}

func TestASlowServerRepeatsNoHandler(t *testing.T) {
	t.Parallel()

	slow := (75 * second).Seconds()

	t.Run("in a long commit", func(t *testing.T) {
		t.Parallel()

		var calls atomic.Int32

		s := newService(t, clients["pgx"], testdb.Open(t, testdb.PGX))
		s.direct.Exec(t, fmt.Sprintf("CREATE FUNCTION %s() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(%f); RETURN NULL; END $$",
			s.Table("linger"), slow))
		s.direct.Exec(t, "CREATE CONSTRAINT TRIGGER linger AFTER INSERT ON "+s.Table("effects")+" INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION "+s.Table("linger")+"()")

		s.start(t, func(ctx context.Context, id string) error {
			calls.Add(1)

			return s.Write(ctx, id)
		})
		s.deliver(t, "e1")
		require.Equal(t, "calls", calls.Load(), 1)
	})

	t.Run("in a COPY behind a lock", func(t *testing.T) {
		t.Parallel()

		var calls atomic.Int32

		s := newService(t, clients["lib pq"], testdb.Open(t, testdb.PQ))
		s.direct.Exec(t, "CREATE TABLE "+s.Table("lines")+" (id int PRIMARY KEY, text text)")

		holder := s.direct.Hold(t, "INSERT INTO "+s.Table("lines")+" VALUES (0, '')")
		time.AfterFunc(75*second, func() { _ = holder.Rollback() })

		s.start(t, func(ctx context.Context, _ string) error {
			calls.Add(1)

			return inbox.InTx(ctx, func(tx *sql.Tx) error { return copyLines(ctx, tx, s.Table("lines")) })
		})
		s.deliver(t, "e1")
		require.Equal(t, "calls", calls.Load(), 1)
	})
}

// copyLines sends more than the sockets can buffer. Its first row waits for a lock.
func copyLines(ctx context.Context, tx *sql.Tx, table string) error {
	statement, err := tx.PrepareContext(ctx, "COPY "+table+" FROM STDIN")
	if err != nil {
		return err
	}
	defer statement.Close()

	for id := 0; id < 400 && err == nil; id++ {
		_, err = statement.ExecContext(ctx, id, strings.Repeat("x", 100_000))
	}

	_, endErr := statement.ExecContext(ctx)

	return cmp.Or(err, endErr)
}
