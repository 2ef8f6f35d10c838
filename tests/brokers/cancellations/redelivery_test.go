package cancellations_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	wmsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/watermillnats"
)

const ackDeadline = 3 * time.Second

// hangOnce lets the first call run until its context ends, and the second call succeed.
func hangOnce(ctx context.Context, number int32) error {
	if number > 1 {
		return nil
	}

	return hang(ctx, number)
}

// compareByLateness expects wantLate for a handler that needs more time after its call. A prompt handler is always right.
func compareByLateness(t *testing.T, wantLate results, run func(t *testing.T, s *service)) {
	t.Helper()

	for name, isLate := range map[string]bool{"a prompt handler": false, "a late handler": true} {
		want := results{right, right, right}
		if isLate {
			want = wantLate
		}

		t.Run(name, func(t *testing.T) {
			t.Parallel()

			compare(t, want, func(t *testing.T, s *service) string {
				s.call, s.isLate = hangOnce, isLate
				run(t, s)

				return s.result(t, true)
			})
		})
	}
}

// Watermill's own subscriber lets the call continue. The preset cancels it after 15 s.
func TestACallInAKafkaRebalance(t *testing.T) {
	t.Parallel()

	compareByLateness(t, results{lost, right, right}, func(t *testing.T, s *service) {
		addr := servers.Addr(t, "kafka")

		subscribe := func() message.Subscriber {
			sub, err := kafka.NewDurableSubscriber(addr, s.topic, kafka.WithLogger(watermill.NopLogger{}))
			running.CloseLater(t, sub, err)

			return sub
		}

		s.start(t, subscribe())

		pub, err := kafka.NewDurablePublisher(addr)
		running.CloseLater(t, pub, err)
		s.publishEvents(t, pub)

		require.Eventually(t, "the call", func() bool { return s.calls.Load() > 0 })
		s.start(t, subscribe())
	})
}

func TestACallAtTheAckDeadlineOfNATS(t *testing.T) {
	t.Parallel()

	compareByLateness(t, results{lost, right, right}, func(t *testing.T, s *service) {
		addr := servers.Addr(t, "nats")
		jetStream := wmnats.JetStreamConfig{
			AutoProvision: true, DurablePrefix: "reminders",
			SubscribeOptions: []nats.SubOpt{nats.ManualAck(), nats.AckWait(ackDeadline), nats.MaxAckPending(1)},
		}

		pub, err := wmnats.NewPublisher(wmnats.PublisherConfig{URL: addr, NatsOptions: watermillnats.Patiently, JetStream: jetStream}, nil)
		running.CloseLater(t, pub, err)
		s.publishEvents(t, pub)

		sub, err := watermillnats.NewSubscriber(wmnats.SubscriberConfig{
			URL: addr, NatsOptions: watermillnats.Patiently, JetStream: jetStream, AckWaitTimeout: ackDeadline,
		}, nil)
		running.CloseLater(t, sub, err)
		s.start(t, sub)
	})
}

// watermill-sql does not cancel the context, but lets it expire, so the handler sees a timeout.
func TestACallAtTheAckDeadlineOfWatermillSQL(t *testing.T) {
	t.Parallel()

	compareByLateness(t, results{lost, right, lost}, startOnWatermillSQL)

	t.Run("a call with a shorter timeout", func(t *testing.T) {
		t.Parallel()

		for _, hasPoisonQueue := range []bool{false, true} {
			s := newService(t, wiring{policy: returnsACancellation, hasPoisonQueue: hasPoisonQueue})
			s.call = hangUntilOwnTimeout

			startOnWatermillSQL(t, s)
			require.Equal(t, "the result", s.result(t, false), right)
		}
	})
}

// startOnWatermillSQL uses MariaDB, because on PostgreSQL the transactions of other tests would delay the subscriber.
func startOnWatermillSQL(t *testing.T, s *service) {
	topics, schema := wmsql.BeginnerFromStdSQL(testdb.Open(t, testdb.MySQL).DB), wmsql.DefaultMySQLSchema{SubscribeBatchSize: 1}

	pub, err := wmsql.NewPublisher(topics, wmsql.PublisherConfig{SchemaAdapter: schema, AutoInitializeSchema: true}, nil)
	running.CloseLater(t, pub, err)
	s.publishEvents(t, pub)

	deadline := ackDeadline

	sub, err := wmsql.NewSubscriber(topics, wmsql.SubscriberConfig{
		SchemaAdapter: schema, OffsetsAdapter: wmsql.DefaultMySQLOffsetsAdapter{}, InitializeSchema: true,
		AckDeadline: &deadline, PollInterval: 20 * time.Millisecond,
	}, nil)
	running.CloseLater(t, sub, err)
	s.start(t, sub)
}
