package forgetting_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const (
	ackWait = 400 * time.Millisecond
	// overtime outlasts three deliveries.
	overtime = 2500 * time.Millisecond
)

// newLimitedService reads a durable consumer whose MaxDeliver no setting of the subscriber reveals.
func newLimitedService(t *testing.T, maxDeliver int, opts ...inbox.Option) *service {
	t.Helper()

	return newLimitedServiceOn(t, testdb.PQ, maxDeliver, opts...)
}

func newLimitedServiceOn(t *testing.T, engine testdb.Engine, maxDeliver int, opts ...inbox.Option) *service {
	t.Helper()

	stream := "orders_" + watermill.NewULID()
	provision(t, stream, &natsgo.ConsumerConfig{
		Durable: "billing", DeliverSubject: stream + "_in", AckPolicy: natsgo.AckExplicitPolicy, AckWait: ackWait, MaxDeliver: maxDeliver,
	})

	db := testdb.OpenWithEffects(t, engine)
	db.SetDuration(t, "Grace", 100*time.Millisecond)
	db.SetDuration(t, "Overtime", overtime)

	durable := nats.JetStreamConfig{DurablePrefix: "billing", SubscribeOptions: []natsgo.SubOpt{natsgo.ManualAck()}}
	s := newService(t, db, onNATS(durable, ackWait), opts...)
	s.topic = stream

	return s
}

func TestATransientFailureWithARefusedRecordSurvivesALimitOnTheServer(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	var calls atomic.Int32

	s := newLimitedService(t, 3)
	s.start(t, func(msg *message.Message) error {
		if calls.Add(1) > 1 {
			return s.Write(msg.Context(), msg.UUID)
		}

		_ = s.Write(context.Background(), "failure")

		return errBusy
	})
	s.publish(t, "e1")

	s.AwaitEffects(t, "e1")
}

func TestAHungCallSurvivesALimitOnTheServer(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	returnError := func(msg *message.Message) error { return msg.Context().Err() }

	for name, c := range map[string]struct {
		opts   []inbox.Option
		inside message.HandlerMiddleware
		giveUp message.NoPublishHandlerFunc
	}{
		"and returns its cancellation": {giveUp: returnError},
		"and only logs it":             {giveUp: func(*message.Message) error { return nil }},
		"and nacks":                    {giveUp: func(msg *message.Message) error { msg.Nack(); return nil }},
		"until WithTxTimeout":          {giveUp: returnError, opts: []inbox.Option{inbox.WithTxTimeout(overtime - ackWait)}},
		"until a Timeout":              {giveUp: returnError, inside: middleware.Timeout(overtime - ackWait)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			var calls atomic.Int32

			s := newLimitedService(t, 3, c.opts...)
			h := func(msg *message.Message) ([]*message.Message, error) {
				if calls.Add(1) > 1 {
					return nil, s.Write(msg.Context(), msg.UUID)
				}

				<-msg.Context().Done()

				return nil, c.giveUp(msg)
			}

			if c.inside != nil {
				h = c.inside(h)
			}

			s.start(t, func(msg *message.Message) error { _, err := h(msg); return err })
			s.publish(t, "e1")

			s.AwaitEffects(t, "e1")
			require.Equal(t, "calls", calls.Load(), 2)
		})
	}
}

func TestASlowHandlerWithAResultOfItsOwnIsCalledOnce(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	for name, c := range map[string]struct {
		takes  time.Duration
		result error
	}{
		"an error in its overtime":   {overtime / 2, errBusy},
		"an error after it":          {2 * overtime, errBusy},
		"ErrSkip when it ends":       {overtime + ackWait + 200*time.Millisecond, inbox.ErrSkip},
		"ErrSkip long after its end": {2 * overtime, inbox.ErrSkip},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			var calls atomic.Int32

			s := newLimitedService(t, 1)
			answered := s.watchOnlyDelivery()
			s.start(t, func(*message.Message) error {
				calls.Add(1)
				<-time.After(c.takes) // a call that ignores its context

				return c.result
			})
			s.publish(t, "e1")

			require.Await(t, "the end of the delivery", answered)
			require.Equal(t, "calls", calls.Load(), 1)
		})
	}
}

// watchOnlyDelivery returns a channel that is closed when the inbox has answered the service's only delivery.
func (s *service) watchOnlyDelivery() <-chan struct{} {
	answered := make(chan struct{})

	s.middlewares = append(s.middlewares, func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			defer close(answered)

			return h(msg)
		}
	})

	return answered
}

// A second call would keep the write lock for twice as long, and the other events would use up their deliveries.
func TestAHungCallIsNotRepeatedOnSQLite(t *testing.T) {
	t.Parallel()

	var calls atomic.Int32

	s := newLimitedServiceOn(t, testdb.SQLite, 1)
	answered := s.watchOnlyDelivery()
	s.start(t, func(msg *message.Message) error {
		calls.Add(1)
		<-msg.Context().Done()

		return msg.Context().Err()
	})
	s.publish(t, "e1")

	require.Await(t, "the end of the delivery", answered)
	require.Equal(t, "calls", calls.Load(), 1)
}

func TestAnEventThatAlwaysHangsReachesThePoisonQueue(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	const unlimited = -1

	s := newLimitedService(t, unlimited, inbox.WithTxTimeout(2*ackWait))
	poisoned := s.addPoisonQueue(t)
	s.start(t, func(msg *message.Message) error {
		<-msg.Context().Done()

		return errors.Join(errBusy, msg.Context().Err())
	})
	s.publish(t, "e1")

	require.Eventually(t, "the poison copy", func() bool { return len(poisoned()) > 0 })
}

// Each first call ignores its context and never returns. Without the rollback, its claim would keep every redelivery out.
func TestAHandlerThatCanNoLongerCommitLeavesItsEventToTheRedelivery(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	for _, isStep := range []bool{false, true} {
		t.Run(fmt.Sprint("in a step of Once: ", isStep), func(t *testing.T) {
			t.Parallel()

			db := testdb.OpenWithEffects(t, testdb.PGX)
			db.SetDuration(t, "Grace", 100*time.Millisecond)
			db.SetDuration(t, "Overtime", 200*time.Millisecond)
			db.SetDuration(t, "Idle", time.Second)

			var calls atomic.Int32

			manual := nats.JetStreamConfig{AutoProvision: true, SubscribeOptions: []natsgo.SubOpt{natsgo.ManualAck(), natsgo.AckWait(ackWait)}}
			s := newService(t, db, onNATS(manual, ackWait))
			arrived := s.countArrivals()

			push := func(context.Context) ([]byte, error) {
				if calls.Add(1) > 1 {
					return nil, nil
				}

				// A step returns in the end, after many redeliveries and pings.
				for t.Context().Err() == nil && (!isStep || arrived.Load() < 10) {
					<-time.After(10 * time.Millisecond)
				}

				return nil, nil
			}

			s.start(t, func(msg *message.Message) (err error) {
				if isStep {
					_, err = inbox.Once(msg.Context(), "push", push)
				} else {
					_, err = push(msg.Context())
				}

				return errors.Join(err, s.Write(msg.Context(), msg.UUID))
			})
			s.publish(t, "e1")

			s.AwaitEffects(t, "e1")
			require.Equal(t, "the call was repeated", calls.Load() > 1, !isStep)
		})
	}
}

// A rollback at a ping would make the handler's next statement fail, and the poison queue would take that error.
func TestAHandlerThatOutlastsAShutdownIsNotPoisoned(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	const idle = time.Second // the inbox pings four times in this period

	db := testdb.OpenWithEffects(t, testdb.PGX)
	db.SetDuration(t, "Grace", 100*time.Millisecond)
	db.SetDuration(t, "Idle", idle)

	s, lateWrite := newService(t, db, onJetStream()), make(chan error, 1)
	poisoned := s.addPoisonQueue(t)
	s.stopDuringCall(t, func(ctx context.Context) error {
		<-time.After(2 * idle) // a call that ignores its context

		err := s.Write(context.WithoutCancel(ctx), "late")
		lateWrite <- err

		return err
	})

	require.OK(t, require.Await(t, "the late write", lateWrite))
	require.Equal(t, "poison copies", len(poisoned()), 0)
	require.Equal(t, "committed rows", db.Count(t, "effects"), 0)
}
