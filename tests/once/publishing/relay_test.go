package publishing_test

// This file calls the relay directly, to stage a fault between two of its steps.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/core/relay"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// staged is a relay, and its delivery of an event that another process has committed and reserved. The event's outputs are
// the published messages "1" and "2", and the returned message "invoice".
type staged struct {
	*relay.Relay

	t        *testing.T
	db       *testdb.DB
	broker   *broker
	delivery relay.Occasion
}

func stage(t *testing.T, sentence string, test func(t *testing.T, s *staged)) {
	t.Helper()

	patient := func(d *timing.Durations) { d.Reservation, d.Forget, d.Publish = time.Hour, time.Hour, time.Hour }

	withTiming(t, patient, sentence, func(t *testing.T, holder *service) {
		duplicate := message.NewMessage("e1", nil)

		holder.finish(t, holder.route(t, holder.broker, func(msg *message.Message) ([]*message.Message, error) {
			duplicate.SetContext(context.WithoutCancel(msg.Context())) // has the router's topic
			returned, err := holder.publishAndReturn(msg)

			return returned, errors.Join(err, holder.publish(msg.Context(), "2"))
		}), "e1")

		s := &staged{t: t, db: holder.DB, broker: &broker{}, Relay: &relay.Relay{
			DB: holder.Store(t), Publishers: publish.New(publish.Host{Detach: context.WithoutCancel}),
			IsForeign:  func(context.Context, string) (bool, error) { return false, nil },
			HasStopped: func() bool { return false }, Holder: 1,
		}}

		_, err := s.Publishers.Add("events", s.broker)
		require.OK(t, err)

		s.delivery = relay.Occasion{Event: eventOf("billing"), Outputs: s.saved(), Message: duplicate, ReturnTo: relay.Router}
		test(t, s)
	})
}

func eventOf(consumer string) store.Event {
	return store.Event{Key: identity.Key(inbox.KeyOf(inbox.Event{Consumer: consumer, Source: "orders", ID: "e1"}))}
}

func (s *staged) saved() wire.Outputs {
	outputs, err := s.db.Store(s.t).ReadOutputs(s.t.Context(), eventOf("billing"))
	require.OK(s.t, err)

	return outputs
}

func (s *staged) deleteOutputs() { s.db.Exec(s.t, "DELETE FROM "+s.db.Table("inbox_outputs")) }

func (s *staged) spoilOutputs() {
	s.db.Exec(s.t, "UPDATE "+s.db.Table("inbox_outputs")+" SET messages = 'unreadable'")
}

// rename makes the event's stored identity its former identity.
func (s *staged) rename() {
	former := s.delivery.Event
	s.delivery.Event = eventOf("charging")
	s.delivery.Event.Former = &former
}

// times returns a function that returns true n times.
func times(n int) func() bool {
	return func() bool {
		n--

		return n >= 0
	}
}

func (s *staged) repeat(pause func() bool) ([]*message.Message, error) {
	return s.Repeat(s.t.Context(), s.delivery, errBrokerDown, pause)
}

func TestWhatTheRelayFindsWhenItReadsAgain(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		change func(*staged)
		left   int
	}{
		"deleted outputs are not published":        {(*staged).deleteOutputs, 0},
		"unreadable outputs are published":         {(*staged).spoilOutputs, 2},
		"a former identity's outputs are found":    {(*staged).rename, 2},
		"another commit's outputs are not its own": {func(s *staged) { s.delivery.Outputs.Stamp++ }, 0},
		"a read that gets no connection ends": {func(s *staged) {
			s.DB = testdb.Reopen(s.t, s.db.Engine, s.db.DSN, s.db.Schema).Store(s.t)
			s.DB.Timing.Reservation, s.DB.Timing.Forget = time.Hour, time.Hour
			s.DB.Timing.Publish, s.DB.Timing.ProbeTimeout = time.Millisecond, time.Millisecond
			s.DB.Pool.SetMaxOpenConns(1)

			conn, err := s.DB.Pool.Conn(s.t.Context())
			require.OK(s.t, err)
			s.t.Cleanup(func() { require.OK(s.t, conn.Close()) })
		}, 2},
	} {
		stage(t, name, func(t *testing.T, s *staged) {
			c.change(s)

			cancelled, cancel := context.WithCancel(t.Context()) // as at an ack deadline
			cancel()

			waits, left := times(1), make(chan wire.Outputs, 1)

			go func() { left <- s.AwaitReservation(cancelled, s.delivery, func() bool { return !waits() }) }()

			require.Equal(t, "calls that are left after the wait", len(require.Await(t, "the wait's end", left).Kept), c.left)

			_, err := s.repeat(times(1))
			require.OK(t, err)
			require.Equal(t, "messages of a hold", len(s.broker.all()), c.left)
		})
	}
}

func TestTheRelaysWaitForAReservation(t *testing.T) {
	t.Parallel()

	stage(t, "ends when the holder releases it", func(t *testing.T, s *staged) {
		s.Holder = s.delivery.Outputs.Reservation.Holder
		s.broker.refuseUntil("2")

		_, err := s.repeat(times(1))
		require.ErrorIs(t, err, errBrokerDown)

		waits, other := times(1), &relay.Relay{DB: s.DB}
		left := other.AwaitReservation(t.Context(), s.delivery, func() bool { return !waits() })
		require.Equal(t, "is reserved", other.IsReserved(left), false)
		require.Equal(t, "calls that are left", len(left.Kept), 1)
	})

	stage(t, "has pauses, and ends before a clock that is ahead says so", func(t *testing.T, s *staged) {
		s.spoilOutputs() // keeps the reservation that the test sets
		s.DB.Timing.Reservation = time.Second

		// A stalled machine can let the reservation expire by itself.
		require.Eventually(t, "the relay drops the reservation", func() bool {
			reads := 0
			s.delivery.Outputs.Reservation.Until = time.Now().Add(1990 * time.Millisecond).UnixMilli()

			left := s.AwaitReservation(t.Context(), s.delivery, func() bool {
				reads++

				return false
			})
			require.Equal(t, "few reads", reads < 30, true)

			return !left.Reservation.IsSet() && len(left.Kept) == 2
		})
	})
}

func TestTheRelaysHold(t *testing.T) {
	t.Parallel()

	stage(t, "repeats only the failed call, with a time limit, and saves its progress", func(t *testing.T, s *staged) {
		s.broker.refuse("2", 2)
		s.delivery.HandlerContext = t.Context()
		pause := times(4)

		returned, err := s.repeat(pause)
		require.OK(t, err)
		s.broker.require(t, "paid:1", "paid:2")
		require.Equal(t, "a pause is left", pause(), true)
		require.Equal(t, "the call has a limit", s.broker.messages[0].Context().Done() != nil, true)
		require.Equal(t, "returned", len(returned), 1)

		require.OK(t, publish.Watch(s.broker).Publish("invoices", returned...)) // as the router would
		s.Save()
		require.Equal(t, "nothing stays saved", s.saved().IsEmpty(), true)
	})

	stage(t, "gives up, and returns new copies each time", func(t *testing.T, s *staged) {
		s.broker.refuse("2", 3)

		for range 2 {
			returned, err := s.repeat(times(1))
			require.ErrorIs(t, err, errBrokerDown)
			require.Equal(t, "the returned message", string(returned[0].Payload), "invoice")
			clear(returned[0].Payload)
		}

		require.Equal(t, "saved calls", len(s.saved().Kept), 1)
		require.Equal(t, "another process's reservation stays", s.saved().Reservation.IsSet(), true)
	})

	stage(t, "ends at a refusal", func(t *testing.T, s *staged) {
		s.broker.before = func(*message.Message) error { return errors.New("message too large") }

		returned, err := s.repeat(times(3))
		require.ErrorIs(t, err, publish.ErrRejected)
		require.Equal(t, "returned", len(returned), 0)
		require.Equal(t, "calls", s.broker.refusals(), 1)
	})

	for name, change := range map[string]func(*relay.Occasion){
		"without a recipient":       func(d *relay.Occasion) { d.ReturnTo = relay.Nobody },
		"without returned messages": func(d *relay.Occasion) { d.Outputs.Returned = nil },
	} {
		stage(t, "returns only its error "+name, func(t *testing.T, s *staged) {
			change(&s.delivery)

			returned, err := s.repeat(times(0))
			require.ErrorIs(t, err, errBrokerDown)
			require.Equal(t, "returned", len(returned), 0)
		})
	}
}
