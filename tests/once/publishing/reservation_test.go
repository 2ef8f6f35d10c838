package publishing_test

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/tests/internal/faultdriver"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// neverExpiring makes a test fail if a duplicate waits for the whole reservation.
func neverExpiring(d *timing.Durations) { d.Reservation = time.Hour }

func withoutSaving(d *timing.Durations) { d.Reservation, d.Forget = time.Hour, time.Hour }

// raceDuplicate delivers an event to first, and to a second process while first is about to publish.
func raceDuplicate(t *testing.T, first *service, opts ...inbox.Option) {
	t.Helper()

	found, duplicate := make(chan struct{}), message.NewMessage("e1", nil)
	hooks := inbox.WithHooks(inbox.Hooks{Duplicate: func(context.Context, inbox.Event) { close(found) }})
	second := newService(t, first.DB, append(opts, hooks)...)
	source := second.route(t, second.events, second.publishAndReturn)

	deliverDuplicate := sync.OnceFunc(func() {
		source <- duplicate

		<-found
	})
	first.broker.before = func(*message.Message) error {
		deliverDuplicate()

		return nil
	}

	first.finish(t, first.route(t, first.events, first.publishAndReturn), "e1")
	require.Await(t, "the duplicate's ack", duplicate.Acked())
	first.broker.require(t, "paid:1", "invoices:invoice")
	second.broker.require(t)
}

// https://github.com/Particular/NServiceBus/issues/3070
func TestADuplicateWaitsForTheProcessThatHasCommitted(t *testing.T) {
	t.Parallel()

	renamed := []inbox.Option{fixture.Consumer("charging"), inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
		ev.Consumer = "billing"

		return ev, true
	})}

	for name, c := range map[string]struct{ first, second []inbox.Option }{
		"with the same options":  {},
		"with batching":          {[]inbox.Option{inbox.WithBatching(8)}, []inbox.Option{inbox.WithBatching(8)}},
		"after a renaming":       {renamed, renamed},
		"under its former name":  {nil, renamed},
		"under its current name": {renamed, nil},
	} {
		testdb.ForEachDialect(t, name, func(t *testing.T, db *testdb.DB) {
			db.SetTiming(t, neverExpiring)
			raceDuplicate(t, newService(t, db, c.first...), c.second...)
		})
	}
}

func TestADuplicateDoesNotWaitForMessagesThatStaySaved(t *testing.T) {
	t.Parallel()

	withTiming(t, neverExpiring, "after a publisher's error", func(t *testing.T, s *service) {
		s.broker.refuseUntil("1")
		require.Equal(t, "acked", deliver(t, s.route(t, s.events, s.publishAndReturn), "e1"), false)

		other := newService(t, s.DB)
		other.finish(t, other.route(t, other.events, other.publishAndReturn), "e1")
		other.broker.require(t, "paid:1", "invoices:invoice")
	})

	withTiming(t, neverExpiring, "after an error of the router's publisher", func(t *testing.T, s *service) {
		s.broker.refuseUntil("invoice")
		require.Equal(t, "acked", deliver(t, s.route(t, s.broker, returnInvoice), "e1"), false)

		other := newService(t, s.DB)
		other.finish(t, other.route(t, other.broker, returnInvoice), "e1")
		other.broker.require(t, "invoices:invoice")
	})

	withTiming(t, neverExpiring, "because a middleware has replaced them", func(t *testing.T, s *service) {
		replace := func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				outputs, err := h(msg)

				return []*message.Message{message.NewMessage(outputs[0].UUID, outputs[0].Payload)}, err
			}
		}

		for _, process := range []*service{s, newService(t, s.DB)} {
			process.finish(t, process.route(t, process.broker, returnInvoice, replace), "e1")
			process.broker.require(t, "invoices:invoice")
		}
	})

	withTiming(t, withoutSaving, "outside a router", func(t *testing.T, s *service) {
		for _, process := range []*service{s, newService(t, s.DB)} {
			outputs, err := process.Inbox.Middleware(returnInvoice)(message.NewMessage("e1", nil))
			require.OK(t, err)
			require.Equal(t, "returned", len(outputs), 1)
		}
	})

	withTiming(t, withoutSaving, "as replies do", func(t *testing.T, s *service) {
		reply := func(msg *message.Message) ([]*message.Message, error) { return []*message.Message{msg.Copy()}, nil }

		for _, process := range []*service{s, newService(t, s.DB)} {
			request := message.NewMessage("e1", []byte("reply"))
			request.Metadata.Set(identity.OperationKey, "op")
			process.route(t, process.broker, reply).Deliver(t, request)
			process.broker.require(t, "invoices:reply")
		}
	})
}

// newCountedService returns a service whose calls of the driver are counted, and can fail.
func newCountedService(t *testing.T, db *testdb.DB, change func(*timing.Durations)) (*service, *faultdriver.Connector) {
	t.Helper()

	connector, err := faultdriver.Wrap(db.Engine.Driver, db.DSN)
	require.OK(t, err)

	t.Cleanup(func() { require.OK(t, connector.CloseIdle()) })

	counted := db.WithPool(t, sql.OpenDB(connector))
	counted.SetTiming(t, change)

	return newService(t, counted), connector
}

func (s *service) handleAndPublish(id string) error {
	return s.Handle(id, func(ctx context.Context) error { return s.publish(ctx, id) })
}

func TestAReservationIsCheap(t *testing.T) {
	t.Parallel()

	engines := []testdb.Engine{testdb.Default()}

	testdb.ForEach(t, engines, "for a delivery whose commit got no answer", func(t *testing.T, db *testdb.DB) {
		s, connector := newCountedService(t, db, withoutSaving)
		require.OK(t, s.handleAndPublish("prepares the statements"))
		connector.Arm()
		require.OK(t, s.handleAndPublish("counts them"))

		connector.Arm(faultdriver.Fault{At: slices.Index(connector.Passed(), "commit") + 1, Kind: faultdriver.DropAfter})

		handled := make(chan struct{})

		go func() {
			defer close(handled)

			for s.handleAndPublish("e1") != nil {
				continue
			}
		}()

		require.Await(t, "the event", handled)
		require.Equal(t, "faults", connector.Fired(), []string{"commit"})
		s.broker.require(t, "paid:prepares the statements", "paid:counts them", "paid:e1")
	})

	testdb.ForEach(t, engines, "for a later duplicate and for an idle process", func(t *testing.T, db *testdb.DB) {
		s, connector := newCountedService(t, db, withoutSaving)
		other := newService(t, db)
		callsOf := func(id string) []string {
			connector.Arm()
			require.OK(t, s.Handle(id, mustNotRun))

			return connector.Passed()
		}

		require.OK(t, other.Handle("silent", func(context.Context) error { return nil }))
		require.OK(t, errors.Join(other.handleAndPublish("published"), s.handleAndPublish("own")))
		fixture.DeletePublished(t, other.Inbox)
		fixture.DeletePublished(t, s.Inbox)

		callsOf("silent") // prepares the statements
		require.Equal(t, "calls for a duplicate", callsOf("published"), callsOf("silent"))

		connector.Arm()
		fixture.DeletePublished(t, s.Inbox)
		require.Equal(t, "calls of a further save", connector.Passed(), nil)
	})
}

// The redeliveries come one at a time, so a wait for each reservation would exceed the test's patience.
func TestRedeliveriesAfterACrashWaitTogether(t *testing.T) {
	t.Parallel()

	const reservation = 2 * time.Second

	events := 50
	if running.All() {
		events = 1000
	}

	for clock, ahead := range map[string]time.Duration{
		"right": 0, "slightly ahead": reservation / 2, "an hour ahead": time.Hour, "an hour behind": -time.Hour,
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.Default()}, "if the dead process's clock is "+clock, func(t *testing.T, db *testdb.DB) {
			ids := running.Numbered("e%d", events)

			db.SetTiming(t, func(d *timing.Durations) { d.Reservation, d.Forget = reservation+ahead, time.Hour })
			dead := newService(t, db) // saves nothing after its commits
			require.OK(t, running.Concurrently(events, func(i int) error { return dead.handleAndPublish(ids[i]) }))

			db.SetTiming(t, func(d *timing.Durations) { d.Reservation = reservation })
			next, began := newService(t, db), time.Now()

			for _, id := range ids {
				require.OK(t, next.Handle(id, mustNotRun))
				require.Equal(t, "the test has patience left", time.Since(began) < require.Patience, true)
			}

			require.Equal(t, "published", len(next.broker.all()), events)
			t.Logf("%d redeliveries took %s", events, time.Since(began))
		})
	}
}
