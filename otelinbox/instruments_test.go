package otelinbox_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/watermill-inbox/inbox"
)

// bury makes a dead letter of a message.
func bury(t *testing.T, ib *inbox.Inbox, consumer string, msg *message.Message, cause error) {
	t.Helper()

	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	sub, err := ib.Subscriber(consumer, broker, inbox.WithMaxAttempts(1), inbox.WithStoreOnFailure())
	requireOK(t, err)

	delivered, err := sub.Subscribe(t.Context(), "orders")
	requireOK(t, err)

	go func() {
		failing := <-delivered
		_, _ = ib.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, cause })(failing)
		failing.Nack()
	}()

	requireOK(t, broker.Publish("orders", msg)) // returns when the message has been acked
	requireOK(t, sub.Close())
	requireOK(t, broker.Close())
}

func TestTheLetterOfARefusedEventIsCountedApart(t *testing.T) {
	t.Parallel()

	s := newService(t, inbox.WithConsumer(func(*message.Message) string { return "billing" }))
	stop, err := s.Watch(s.ib)
	requireOK(t, err)

	_, _ = s.ib.Middleware(func(*message.Message) ([]*message.Message, error) {
		_, err := s.ib.DB().ExecContext(context.Background(), "DELETE FROM inbox_steps") // lacks the message's context

		return nil, err
	})(newMessage("e1"))

	got := s.collect(t)
	for _, want := range []string{"inbox.refused_letters 1", "inbox.collision_letters 0"} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in\n%s", want, got)
		}
	}

	requireOK(t, stop())
}

func TestNumbers(t *testing.T) {
	t.Parallel()

	s := newService(t, inbox.WithConsumer(func(*message.Message) string { return "billing" }))
	stop, err := s.Watch(s.ib)
	requireOK(t, err)

	h := s.ib.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, nil })
	for range 2 {
		_, _ = h(newMessage("0197a3c2-8f00-7000-8000-000000000001"))
	}

	bury(t, s.ib, "billing", newMessage("e2"), errors.New(secret))

	requireOK(t, s.ib.Pause(t.Context(), "billing"))

	got := s.collect(t)
	for _, want := range []string{
		"inbox.events.processed 1", "inbox.events.duplicates", "inbox.attempts.failed 1", "inbox.dead_letters 1", "inbox.step.duration", "inbox.event.lag 1",
		"inbox.batch.size", "inbox.unfinished 1", "inbox.size", "inbox.partitions 0", "inbox.up 1", "inbox.retention 0", "inbox.unprocessed.oldest", "inbox.paused 1",
		"inbox.blocked_keys 0", "inbox.collision_letters 0", "inbox.consumer.state 1", "inbox.leases.lost 0", "inbox.handler.duration 2", "inbox.scales_to_zero 0",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in\n%s", want, got)
		}
	}

	s.requireNoSecret(t)
	requireOK(t, stop())

	if got := s.collect(t); strings.Contains(got, "inbox.size") {
		t.Errorf("the database is asked after the end:\n%s", got)
	}
}

// checkedBroker is a subscriber that reports its readiness.
type checkedBroker struct {
	*gochannel.GoChannel
	err error
}

func (b checkedBroker) Ready(context.Context) error { return b.err }

func TestNumbersOfARunningConsumer(t *testing.T) {
	t.Parallel()

	for readiness, cause := range map[string]error{"inbox.subscriber.ready 1": nil, "inbox.subscriber.ready 0": errors.New("no broker")} {
		t.Run(readiness, func(t *testing.T) {
			t.Parallel()

			s := newService(t)
			_, err := s.Watch(s.ib)
			requireOK(t, err)

			broker := checkedBroker{gochannel.NewGoChannel(gochannel.Config{}, nil), cause}
			sub, err := s.ib.Subscriber("billing", broker)
			requireOK(t, err)

			defer func() { _ = sub.Close() }()

			delivered, err := sub.Subscribe(t.Context(), "orders")
			requireOK(t, err)
			requireOK(t, broker.Publish("orders", newMessage("e1")))

			msg := <-delivered
			_ = inbox.RetryAfter(msg.Context(), time.Hour, nil)
			msg.Nack()
			s.awaitNumber(t, "inbox.attempts.postponed 1")

			ended := make(chan error, 1)
			go func() { ended <- s.ib.Run(t.Context()) }()

			t.Cleanup(func() {
				if err := <-ended; err != nil {
					t.Error(err)
				}
			})

			s.awaitNumber(t, readiness)
			requireOK(t, s.ib.MarkConsumer(t.Context(), "billing", inbox.MarkScalesToZero, inbox.Attribution{}))
			s.awaitNumber(t, "inbox.scales_to_zero 1")
		})
	}
}

func (s *service) awaitNumber(t *testing.T, want string) {
	t.Helper()

	for deadline := time.Now().Add(time.Minute); !strings.Contains(s.collect(t), want); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("no %q in\n%s", want, s.collect(t))
		}
	}
}

func TestUnpublishedEventsAreCounted(t *testing.T) {
	t.Parallel()

	s := newService(t, inbox.WithConsumer(func(*message.Message) string { return "billing" }))
	_, err := s.Watch(s.ib)
	requireOK(t, err)

	closed := gochannel.NewGoChannel(gochannel.Config{}, nil)
	requireOK(t, closed.Close())

	publisher, err := s.ib.Publisher("events", closed)
	requireOK(t, err)

	_, _ = s.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return nil, publisher.Publish("invoices", message.NewMessageWithContext(msg.Context(), "invoice", nil))
	})(newMessage("e1"))
	requireOK(t, publisher.Close()) // records the failure

	if got := s.collect(t); !strings.Contains(got, "inbox.unpublished 1") || !strings.Contains(got, "inbox.unpublished.oldest") {
		t.Errorf("no unpublished event in\n%s", got)
	}
}

// A histogram is a series for each of its buckets.
func TestConsumersDoNotMultiplyTheHistogramsOfSteps(t *testing.T) {
	t.Parallel()

	s := newService(t, inbox.WithConsumer(func(msg *message.Message) string { return msg.Metadata.Get("consumer") }))
	h := s.ib.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, nil })
	handle := func(consumer int) {
		msg := newMessage("0197a3c2-8f00-7000-8000-000000000001")
		msg.Metadata.Set("consumer", strconv.Itoa(consumer))

		_, err := h(msg)
		requireOK(t, err)
	}

	handle(0)

	want := s.histogramsOfSteps(t)
	for consumer := range 20 {
		handle(consumer + 1)
	}

	if got := s.histogramsOfSteps(t); got != want || want == 0 {
		t.Errorf("%d histograms for one consumer, %d for 21", want, got)
	}
}

// A callback with an error would lose the numbers of the whole process.
func TestADatabaseThatDoesNotAnswerIsANumber(t *testing.T) {
	t.Parallel()

	s := newService(t, inbox.WithConsumer(func(*message.Message) string { return "billing" }))
	_, err := s.Watch(s.ib)
	requireOK(t, err)

	_, err = s.ib.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, nil })(newMessage("e1"))
	requireOK(t, err)
	requireOK(t, s.db.Close())

	got := s.collect(t)
	for _, want := range []string{"inbox.up 0", "inbox.events.processed 1"} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in\n%s", want, got)
		}
	}
}

func TestCollectionsShareAQuestionThatADatabaseDoesNotAnswer(t *testing.T) {
	t.Parallel()

	s := newService(t)
	_, err := s.Watch(s.ib)
	requireOK(t, err)
	s.db.SetMaxOpenConns(1)

	conn, err := s.db.Conn(t.Context())
	requireOK(t, err)

	before := s.db.Stats().WaitCount

	for range 8 {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		_ = s.reader.Collect(ctx, &metricdata.ResourceMetrics{}) // in time or not

		cancel()
	}

	if asked := s.db.Stats().WaitCount - before; asked < 1 || asked > 2 {
		t.Errorf("8 collections asked %d times", asked)
	}

	requireOK(t, conn.Close())
}

// collect returns the names of metrics with the sums of their values.
func (s *service) collect(t *testing.T) string {
	t.Helper()

	var collected metricdata.ResourceMetrics

	requireOK(t, s.reader.Collect(t.Context(), &collected))

	var b strings.Builder

	for _, scope := range collected.ScopeMetrics {
		for _, m := range scope.Metrics {
			sum := int64(0)

			switch data := m.Data.(type) {
			case metricdata.Sum[int64]:
				for _, p := range data.DataPoints {
					sum += p.Value
				}
			case metricdata.Gauge[int64]:
				for _, p := range data.DataPoints {
					sum += p.Value
				}
			case metricdata.Histogram[float64]:
				for _, p := range data.DataPoints {
					sum += int64(p.Count)
				}
			case metricdata.Histogram[int64]:
				for _, p := range data.DataPoints {
					sum += int64(p.Count)
				}
			}

			fmt.Fprintf(&b, "%s %d %v\n", m.Name, sum, m.Data)
		}
	}

	return b.String()
}

func (s *service) histogramsOfSteps(t *testing.T) (n int) {
	t.Helper()

	var collected metricdata.ResourceMetrics

	requireOK(t, s.reader.Collect(t.Context(), &collected))

	for _, scope := range collected.ScopeMetrics {
		for _, m := range scope.Metrics {
			if steps, ok := m.Data.(metricdata.Histogram[float64]); ok && m.Name == "inbox.step.duration" {
				n += len(steps.DataPoints)
			}
		}
	}

	return n
}
