package forgetting_test

import (
	"cmp"
	"context"
	"database/sql"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// onlyCopies returns the subscribers that deliver nothing again after a shutdown.
func onlyCopies(t *testing.T) map[string]client {
	t.Helper()

	subscribers := map[string]client{"core NATS": onCoreNATS, "a wrapped subscriber": wrapped(onCoreNATS)}
	if servers.Included(t, "rabbitmq", "redis") {
		subscribers["NoRequeueOnNack"] = withoutRequeue
		subscribers["Redis without a group"] = onRedis("")
	}

	return subscribers
}

// withShortGrace lets a handler's context end soon after a shutdown.
func withShortGrace(t *testing.T) *testdb.DB {
	t.Helper()

	db := testdb.OpenWithEffects(t, testdb.Default())
	db.SetDuration(t, "Grace", 200*time.Millisecond)

	return db
}

// stopDuringCall shuts the service down while its handler has written and waits for the end of its context.
func (s *service) stopDuringCall(t *testing.T, result func(ctx context.Context) error) {
	t.Helper()

	hasWritten := make(chan error, 1)
	stop := s.start(t, func(msg *message.Message) error {
		hasWritten <- s.Write(msg.Context(), msg.UUID)

		<-msg.Context().Done()

		return result(msg.Context())
	})

	s.publish(t, "e1")
	require.OK(t, require.Await(t, "the write", hasWritten))
	stop()
}

func succeed(context.Context) error { return nil }

func TestAShutdownDoesNotGiveUpTheOnlyCopy(t *testing.T) {
	t.Parallel()

	for name, connect := range onlyCopies(t) {
		t.Run("a handler that finishes late commits on "+name, func(t *testing.T) {
			t.Parallel()

			s := newService(t, withShortGrace(t), connect)
			s.stopDuringCall(t, succeed)
			s.AwaitEffects(t, "e1")
		})

		t.Run("an interrupted event gets a poison copy on "+name, func(t *testing.T) {
			t.Parallel()

			s := newService(t, withShortGrace(t), connect)
			poisoned := s.addPoisonQueue(t)
			s.stopDuringCall(t, context.Context.Err)

			require.Eventually(t, "the poison copy", func() bool { return len(poisoned()) > 0 })
			require.Equal(t, "poison copies", running.UUIDs(poisoned()), []string{"e1"})
			s.RequireOnce(t)
		})
	}

	if !servers.Included(t, "rabbitmq") {
		return
	}

	t.Run("AddHandler stores an interrupted event", func(t *testing.T) {
		t.Parallel()

		db, hasBegun := withShortGrace(t), make(chan struct{})
		serve := func(s *service, h message.NoPublishHandlerFunc) (stop func()) {
			_, err := s.Inbox.AddConsumerHandler(s.router, "billing", s.topic, s.sub, h, inbox.WithBackoff(time.Millisecond, time.Millisecond))
			require.OK(t, err)

			return running.Run(t, s.router)
		}

		first := newService(t, db, withoutRequeue)
		stop := serve(first, func(msg *message.Message) error {
			close(hasBegun)
			<-msg.Context().Done()

			return msg.Context().Err()
		})

		first.publish(t, "e1")
		require.Await(t, "the handler", hasBegun)
		stop()

		second := newService(t, db, withoutRequeue)
		second.topic = first.topic
		serve(second, second.charge)
		db.AwaitEffects(t, "e1")
	})
}

func TestAHandlerThatSwallowsAShutdownNeedsNoFailuresOnly(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "rabbitmq") {
		return
	}

	db, durable := withShortGrace(t), onRabbitMQ(func(*amqp.Config) {})

	first := newService(t, db, durable)
	first.middlewares = nil
	first.stopDuringCall(t, func(context.Context) error {
		<-time.After(1500 * time.Millisecond) // its cleanup, after which a nil could also be a late success

		return nil
	})
	db.RequireOnce(t)

	second := newService(t, db, durable)
	second.topic = first.topic
	second.start(t, func(msg *message.Message) error { return second.Write(msg.Context(), "finished") })
	db.AwaitEffects(t, "finished")
}

func TestCoreNATSLosesNothingInADatabaseOutage(t *testing.T) {
	t.Parallel()

	impatient := onNATS(nats.JetStreamConfig{Disabled: true}, 100*time.Millisecond)

	for name, c := range map[string]struct {
		connect client
		opts    []inbox.Option
	}{
		"by default":       {impatient, nil},
		"behind a wrapper": {wrapped(impatient), nil},
		"in batches":       {impatient, []inbox.Option{inbox.WithBatching(16)}},
	} {
		testdb.ForEach(t, testdb.Servers, name, func(t *testing.T, direct *testdb.DB) {
			var timeouts atomic.Int32

			db, cable := direct.ThroughWire(t)
			s, ids := newService(t, db, c.connect, c.opts...), running.Numbered("e%d", 10)

			s.middlewares = append(s.middlewares, running.Before(func(msg *message.Message) error {
				context.AfterFunc(msg.Context(), func() { timeouts.Add(1) })

				return nil
			}))
			s.start(t, func(msg *message.Message) error { return cmp.Or(msg.Context().Err(), s.Write(msg.Context(), msg.UUID)) })

			plugIn := cable.Unplug()
			s.publish(t, ids...)
			require.Eventually(t, "the subscriber has stopped waiting for each message", func() bool { return int(timeouts.Load()) == len(ids) })
			plugIn()

			direct.AwaitEffects(t, ids...)
		})
	}
}

func TestCoreNATSLosesNothingWhileRequestsFillThePool(t *testing.T) {
	t.Parallel()

	const size, txTimeout = 4, 500 * time.Millisecond

	testdb.ForEach(t, testdb.Servers, "for longer than WithTxTimeout", func(t *testing.T, db *testdb.DB) {
		db.SetMaxOpenConns(size)

		s := newService(t, db, onCoreNATS, inbox.WithTxTimeout(txTimeout))
		s.start(t, s.charge)

		var requests []*sql.Conn

		for range size {
			conn, err := db.Conn(t.Context())
			require.OK(t, err)

			requests = append(requests, conn)
		}

		s.publish(t, "e1")
		<-time.After(3 * txTimeout)

		for _, conn := range requests {
			require.OK(t, conn.Close())
		}

		s.AwaitEffects(t, "e1")
	})
}
