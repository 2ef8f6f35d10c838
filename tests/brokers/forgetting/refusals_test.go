package forgetting_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var errBusy = errors.New("the provider is busy")

func (s *service) chargeWithoutContext(msg *message.Message) error {
	return s.Write(context.Background(), msg.UUID)
}

func TestAWriteWithoutTheContextLosesNoEvent(t *testing.T) {
	t.Parallel()

	forgetting := map[string]client{
		"core NATS":            onCoreNATS,
		"a wrapped subscriber": wrapped(wrapped(onCoreNATS)),
		"DeliverNew":           onJetStream(natsgo.DeliverNew()),
	}
	if servers.Included(t, "rabbitmq", "redis", "kafka") {
		forgetting["NoRequeueOnNack"] = withoutRequeue
		forgetting["an auto-delete queue"] = onRabbitMQ(func(c *amqp.Config) { c.Queue.AutoDelete = true })
		forgetting["Redis without a group"] = onRedis("")
		forgetting["Kafka without a group"] = onKafkaGroup("", sarama.OffsetNewest)
	}

	for name, connect := range forgetting {
		testdb.ForEachDialect(t, "on "+name, func(t *testing.T, db *testdb.DB) {
			s, ids := newService(t, db, connect), running.Numbered("e%d", 10)
			s.start(t, s.chargeWithoutContext)
			s.publish(t, ids...)

			db.AwaitEffects(t, ids...)
			s.Log.RequireWarnings(t, "write-without-context")
		})
	}

	redelivering := map[string]client{
		"JetStream": onJetStream(),
		"a wrapped GoChannel": wrapped(func(t *testing.T) (message.Publisher, message.Subscriber) {
			channel := running.NewPubSub(t)

			return channel, channel
		}),
	}
	if servers.Included(t, "rabbitmq", "redis") {
		redelivering["RabbitMQ"] = onRabbitMQ(func(*amqp.Config) {})
		redelivering["a Redis group"] = onRedis("billing")
	}

	for name, connect := range redelivering {
		t.Run("stays refused on "+name, func(t *testing.T) {
			t.Parallel()

			s := newService(t, testdb.OpenWithEffects(t, testdb.Default()), connect)
			poisoned := s.addPoisonQueue(t)
			s.start(t, s.chargeWithoutContext)
			s.publish(t, "e1")

			require.Eventually(t, "the poison copy", func() bool { return len(poisoned()) == 1 })
			s.RequireOnce(t)
		})
	}
}

// Each handler is right on plain Watermill. It ends by counting the rows that it has marked.
func TestWhereAWriteWithoutTheContextRuns(t *testing.T) {
	t.Parallel()

	none := context.Background()
	mark := func(s *service, db testdb.Execer) error {
		_, err := db.ExecContext(none, "UPDATE "+s.Table("effects")+" SET note = 'paid'")

		return err
	}

	for name, c := range map[string]struct {
		engines []testdb.Engine
		work    func(ctx context.Context, s *service) error
		pool    int
		marked  int
	}{
		"after a write": {testdb.All, func(ctx context.Context, s *service) error {
			return cmp.Or(s.Write(ctx, "e1"), mark(s, s.Inbox.DB()))
		}, 0, 2},
		"in a transaction after a write": {testdb.All, func(ctx context.Context, s *service) error {
			err := s.Write(ctx, "e1")

			tx, beginErr := s.Inbox.DB().Begin()
			if beginErr != nil {
				return beginErr
			}

			return errors.Join(err, mark(s, tx), tx.Commit())
		}, 0, 2},
		"with what it has read after a write": {testdb.All, func(ctx context.Context, s *service) error {
			var last string

			err := cmp.Or(s.Write(ctx, "later"), s.Inbox.DB().QueryRow("SELECT max(event) FROM "+s.Table("effects")).Scan(&last))
			_, markErr := s.Inbox.DB().Exec(s.Bind("UPDATE "+s.Table("effects")+" SET note = 'paid' WHERE event <= $1"), last)

			return cmp.Or(err, markErr)
		}, 0, 2},
		"after an optional read that is late": {testdb.Postgres, func(ctx context.Context, s *service) error {
			err := s.Write(ctx, "e1")

			brief, cancel := context.WithTimeout(none, 100*time.Millisecond)
			defer cancel()

			_ = s.Inbox.DB().QueryRowContext(brief, "SELECT count(*) FROM "+s.Table("effects")+", generate_series(1, 2000000)").Scan(new(int))

			return cmp.Or(err, mark(s, s.Inbox.DB()))
		}, 0, 2},
		"after a locking read": {testdb.Servers, func(ctx context.Context, s *service) error {
			err := s.Inbox.DB().QueryRowContext(ctx, "SELECT event FROM "+s.Table("effects")+" FOR UPDATE").Scan(new(string))

			return cmp.Or(err, mark(s, s.Inbox.DB()))
		}, 0, 1},
		"on a pool of one connection": {testdb.All, func(_ context.Context, s *service) error { return mark(s, s.Inbox.DB()) }, 1, 1},
		"before a rejected statement": {testdb.All, func(ctx context.Context, s *service) error {
			err := s.Write(none, "e1")
			_, _ = s.Inbox.DB().ExecContext(ctx, s.InsertEffect(), sql.NullString{})

			return cmp.Or(err, mark(s, s.Inbox.DB()))
		}, 0, 2},
	} {
		testdb.ForEach(t, c.engines, name, func(t *testing.T, db *testdb.DB) {
			require.OK(t, db.WriteEffect(none, db, "earlier"))

			s, results := newService(t, db, onCoreNATS), make(chan string, 2)
			countMarked := "SELECT count(*) FROM " + db.Table("effects") + " WHERE note = 'paid'"

			db.SetMaxOpenConns(c.pool)
			s.start(t, func(msg *message.Message) error {
				var marked int

				err := cmp.Or(c.work(msg.Context(), s), s.Inbox.DB().QueryRow(countMarked).Scan(&marked))
				if msg.Context().Err() == nil { // on MySQL, the inbox repeats a handler that needs another isolation level
					results <- fmt.Sprint(marked, err)
				}

				return err
			})
			s.publish(t, "e1")

			require.Equal(t, "the handler's view", require.Await(t, "the handler", results), fmt.Sprint(c.marked, nil))
			require.Eventually(t, "the commit", func() bool { return db.Count(t, "inbox") == 1 })
			require.Equal(t, "marked rows", db.Int(t, countMarked), c.marked)
		})
	}

	testdb.ForEach(t, testdb.Servers, "before any write, it shows at once and survives a failure", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, onCoreNATS)
		s.start(t, func(msg *message.Message) error { return cmp.Or(s.chargeWithoutContext(msg), errBusy) })
		s.publish(t, "running")

		db.AwaitEffects(t, "running")
	})

	testdb.ForEach(t, testdb.Servers, "its message survives a failure too", func(t *testing.T, db *testdb.DB) {
		s, topic := newService(t, db, onCoreNATS), running.NewPubSub(t)
		created := running.Collect(t, topic, "created")

		events := fixture.NewPublisher(t, s.Inbox, "events", topic)

		s.start(t, func(msg *message.Message) error {
			err := s.chargeWithoutContext(msg)

			return cmp.Or(err, events.Publish("created", message.NewMessageWithContext(msg.Context(), "c1", nil)), errBusy)
		})
		s.publish(t, "e1")

		require.Eventually(t, "the message", func() bool { return len(created()) == 1 })
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "on a pgx pool", func(t *testing.T, db *testdb.DB) {
		plain, err := pgxpool.New(none, db.DSN)
		require.OK(t, err)
		t.Cleanup(plain.Close)

		s := newService(t, db, onCoreNATS)
		pool := pgxinbox.NewPool(s.Inbox, plain)

		s.start(t, func(msg *message.Message) error {
			_, before := pool.Exec(none, db.InsertEffect(), "before")
			_, joined := pool.Exec(msg.Context(), db.InsertEffect(), "e1")
			_, after := pool.Exec(none, "UPDATE "+db.Table("effects")+" SET note = 'a'")

			return errors.Join(before, joined, after, pgx.BeginFunc(none, pool, func(tx pgx.Tx) error {
				_, err := tx.Exec(none, "UPDATE "+db.Table("effects")+" SET note = note || 'b'")

				return err
			}))
		})
		s.publish(t, "e1")

		db.AwaitEffects(t, "before", "e1")
		require.Equal(t, "notes", db.Lines(t, "SELECT note FROM "+db.Table("effects")), []string{"ab", "ab"})
	})
}

func TestARefusalUnderMaxDeliver(t *testing.T) {
	t.Parallel()

	limited := onJetStream(natsgo.MaxDeliver(4))

	t.Run("makes one call and one poison copy behind Retry", func(t *testing.T) {
		t.Parallel()

		var calls atomic.Int32

		s, ids := newService(t, testdb.OpenWithEffects(t, testdb.Default()), limited), running.Numbered("e%d", 10)
		poisoned := s.addPoisonQueue(t, middleware.Retry{MaxRetries: 3, InitialInterval: time.Millisecond}.Middleware)

		s.start(t, func(msg *message.Message) error {
			calls.Add(1)

			return s.chargeWithoutContext(msg)
		})
		s.publish(t, ids...)

		require.Eventually(t, "all poison copies", func() bool { return len(poisoned()) == len(ids) })
		require.Equal(t, "calls", int(calls.Load()), len(ids))
	})

	t.Run("keeps no good event waiting if the limit is on the server", func(t *testing.T) {
		t.Parallel()

		stream := "orders_" + watermill.NewULID()
		provision(t, stream, &natsgo.ConsumerConfig{Durable: "billing", DeliverSubject: stream + "_in", AckPolicy: natsgo.AckExplicitPolicy, MaxDeliver: 3})

		db := testdb.OpenWithEffects(t, testdb.Default())
		db.SetDuration(t, "Refusal", time.Hour)

		bound := nats.JetStreamConfig{DurablePrefix: "billing", SubscribeOptions: []natsgo.SubOpt{natsgo.Bind(stream, "billing"), natsgo.ManualAck()}}
		s := newService(t, db, onNATS(bound, time.Hour))
		s.topic = stream
		s.addPoisonQueue(t)
		s.start(t, func(msg *message.Message) error {
			if msg.UUID == "good" {
				return s.Write(msg.Context(), msg.UUID)
			}

			return s.chargeWithoutContext(msg)
		})
		s.publish(t, "r1", "r2", "r3", "good")

		s.AwaitEffects(t, "good")
	})

	t.Run("leaves a transient failure its deliveries", func(t *testing.T) {
		t.Parallel()

		var calls atomic.Int32

		s := newService(t, testdb.OpenWithEffects(t, testdb.Default()), limited)
		s.start(t, func(msg *message.Message) error {
			if calls.Add(1) == 4 {
				return s.Write(msg.Context(), msg.UUID)
			}

			_ = s.Write(context.Background(), "failure") // a record of the failure

			return errBusy
		})
		s.publish(t, "e1")

		s.AwaitEffects(t, "e1")
	})
}
