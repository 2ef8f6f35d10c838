package cancellations_test

import (
	"cmp"
	"context"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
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

// forEachMode runs a handler that only logs errors.
func forEachMode(t *testing.T, sentence string, test func(t *testing.T, s *service)) {
	t.Helper()

	for _, m := range []mode{underMiddleware, underAddHandler, underSubscriber} {
		t.Run(sentence+"/"+cmp.Or(string(m), "Middleware"), func(t *testing.T) {
			t.Parallel()
			test(t, newService(t, wiring{mode: m, policy: returnsNone}))
		})
	}
}

// requireRightAfter tests a call that the service's subscriber interrupts after at most the given time. start runs the
// service, and causes that interruption.
func requireRightAfter(t *testing.T, interruption time.Duration, start func(t *testing.T, s *service)) {
	t.Helper()

	forEachMode(t, "a slow call is not cut off", func(t *testing.T, s *service) {
		s.db.SetDuration(t, "Overtime", time.Hour)

		s.isLate = true
		s.call = func(ctx context.Context, _ int32) error {
			select {
			case <-time.After(interruption + 3*time.Second):
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}

		start(t, s)
		require.Equal(t, "the result", s.result(t, true), right)
		require.Equal(t, "calls", s.calls.Load(), 1)
	})

	// Nothing but a shutdown interrupts a handler of Subscriber.
	for name, w := range map[string]wiring{
		"Middleware":             {policy: returnsNone},
		"AddHandler":             {policy: returnsNone, mode: underAddHandler},
		"a poison queue":         {policy: returnsNone, hasPoisonQueue: true},
		"returns a cancellation": {policy: returnsACancellation, hasPoisonQueue: true},
	} {
		t.Run("a hung call is repeated/"+name, func(t *testing.T) {
			t.Parallel()

			s := newService(t, w)
			s.call, s.isLate = hangOnce, true

			start(t, s)
			require.Equal(t, "the result", s.result(t, true), right)
		})
	}
}

// Watermill's own subscriber lets the call continue. The preset cancels its message after 15 s.
func TestACallInAKafkaRebalance(t *testing.T) {
	t.Parallel()

	// The first instance learns of the rebalance at its next heartbeat.
	requireRightAfter(t, 15*time.Second+3*time.Second, func(t *testing.T, s *service) {
		startOnKafka(t, s)
		s.start(t, subscribeToKafka(t, s))
	})
}

func TestACallOfAMemberThatTheKafkaGroupHasRemoved(t *testing.T) {
	t.Parallel()

	requireRightAfter(t, 3*time.Second, func(t *testing.T, s *service) {
		startOnKafka(t, s)

		client, err := sarama.NewClient([]string{servers.Addr(t, "kafka")}, nil)
		running.CloseLater(t, client, err)

		coordinator, err := client.Coordinator(s.topic)
		require.OK(t, err)

		described, err := coordinator.DescribeGroups(&sarama.DescribeGroupsRequest{Groups: []string{s.topic}})
		require.OK(t, err)
		require.Equal(t, "members", len(described.Groups[0].Members), 1)

		for member := range described.Groups[0].Members {
			answer, err := coordinator.LeaveGroup(&sarama.LeaveGroupRequest{GroupId: s.topic, MemberId: member})
			require.OK(t, err)
			require.Equal(t, "the result of the removal", answer.Err, sarama.ErrNoError)
		}
	})
}

func subscribeToKafka(t *testing.T, s *service) message.Subscriber {
	sub, err := kafka.NewDurableSubscriber(servers.Addr(t, "kafka"), s.topic, kafka.WithLogger(watermill.NopLogger{}))
	running.CloseLater(t, sub, err)

	return sub
}

// startOnKafka returns during the troubled event's call.
func startOnKafka(t *testing.T, s *service) {
	s.start(t, subscribeToKafka(t, s))

	s.publishEvents(t, clients.PresetOf(t, "kafka").Publisher(t))
	s.awaitCall(t)
}

func TestACallAtTheAckDeadlineOfNATS(t *testing.T) {
	t.Parallel()

	requireRightAfter(t, ackDeadline, func(t *testing.T, s *service) { s.start(t, fillStream(t, s, nats.ManualAck())()) })
}

func TestAHungCallDoesNotUseUpMaxDeliver(t *testing.T) {
	t.Parallel()

	s := newService(t, wiring{policy: returnsACancellation})
	s.db.SetDuration(t, "Overtime", time.Hour)
	s.call = hangOnce

	s.start(t, fillStream(t, s, nats.ManualAck(), nats.MaxDeliver(3))())
	require.Equal(t, "the result", s.result(t, true), right)
}

// fillStream publishes the events, and returns a function that connects an instance to their stream.
func fillStream(t *testing.T, s *service, options ...nats.SubOpt) (subscribe func() message.Subscriber) {
	addr := servers.Addr(t, "nats")
	jetStream := wmnats.JetStreamConfig{
		AutoProvision: true, DurablePrefix: "reminders",
		SubscribeOptions: append(options, nats.AckWait(ackDeadline), nats.MaxAckPending(1)),
	}

	pub, err := wmnats.NewPublisher(wmnats.PublisherConfig{URL: addr, NatsOptions: watermillnats.Patiently, JetStream: jetStream}, nil)
	running.CloseLater(t, pub, err)
	s.publishEvents(t, pub)

	return func() message.Subscriber {
		// The wrapper of package watermillnats would hide the subscriber's settings.
		sub, err := wmnats.NewSubscriber(wmnats.SubscriberConfig{
			URL: addr, NatsOptions: watermillnats.Patiently, JetStream: jetStream, AckWaitTimeout: ackDeadline,
		}, nil)
		running.CloseLater(t, sub, err)

		return sub
	}
}

// watermill-sql does not cancel the context, but lets it expire, so the handler sees a timeout.
func TestACallAtTheAckDeadlineOfWatermillSQL(t *testing.T) {
	t.Parallel()

	requireRightAfter(t, ackDeadline, func(t *testing.T, s *service) { s.start(t, fillTable(t, s)()) })
}

// fillTable is fillStream for watermill-sql.
func fillTable(t *testing.T, s *service) (subscribe func() message.Subscriber) {
	topics := testdb.Open(t, testdb.MySQL).DB
	s.publishEvents(t, clients.SQLPublisher(t, topics))

	return func() message.Subscriber { return clients.SQLSubscriber(t, topics, ackDeadline) }
}
