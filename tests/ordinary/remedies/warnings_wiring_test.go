package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestWiringInWarnings(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "transport-id",
		sections: []string{"docs/warnings.md#transport-id"},
		run:      switchToTheProducersIDs,
		problem:  "2 effects, 1 repeated, 0 poisoned",
		want:     "2 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "transport-id for a producer whose ids repeat",
		sections: []string{"docs/warnings.md#transport-id"},
		run:      receiveSpanIDs,
		problem:  "1 effects, 0 repeated, 0 poisoned",
		want:     "2 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "the wrong inbox",
		sections: []string{"docs/warnings.md#the-wrong-inbox"},
		run:      billBesideAnotherInbox,
		problem:  "1 effects, 1 repeated, 0 poisoned, 2 invoices",
		want:     "1 effects, 0 repeated, 0 poisoned, 1 invoices",
	}, {
		name:     "second-intx",
		sections: []string{"docs/warnings.md#work-after-intx"},
		run:      writeTwiceWithInTx,
		problem:  "1 effects, 0 repeated, 0 poisoned",
		want:     "2 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "replaced-context",
		sections: []string{"docs/warnings.md#replaced-context"},
		run:      requeueAfterKeepingTheContext,
		want:     "1 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "handler-timed-out",
		sections: []string{"docs/warnings.md#other-failures-of-events", "docs/warnings.md#no-handler-timeout"},
		run:      raiseTheHandlerTimeout,
		want:     "1 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "shortened-retention",
		sections: []string{"docs/warnings.md#shortened-retention"},
		run:      deployWithAnotherRetention,
		problem:  "[shortened-retention]",
		want:     "[]",
	}})
}

func switchToTheProducersIDs(_ *testing.T, s *shop) string {
	both := []*message.Message{newOrder(0), newOrder(1)}
	for _, order := range both {
		order.Metadata.Set("NServiceBus.MessageId", watermill.NewUUID())
	}

	s.deployUntilRegistered(both[0]).awaitWarning("transport-id")

	s.open(inbox.WithKnownProducers(), inbox.WithFormerIdentity(func(msg *message.Message, ev inbox.Event) (inbox.Event, bool) {
		ev.ID = msg.UUID

		return ev, s.follows
	}))
	s.start(s.charge)
	s.deliver(both...)

	both[1].UUID = watermill.NewUUID()
	s.deliver(both[1])

	return s.summary()
}

// receiveSpanIDs has a producer whose CloudEvents of one span share their id.
func receiveSpanIDs(t *testing.T, s *shop) string {
	var inOneSpan []*message.Message

	for number := range 2 {
		event := fmt.Sprintf(`{"specversion":"1.0","type":"placed","source":"shop","id":"00f067aa0ba902b7","data":%d}`, number)
		inOneSpan = append(inOneSpan, message.NewMessage(watermill.NewUUID(), []byte(event)))
	}

	before := newShop(t, testdb.OpenWithEffects(t, s.db.Engine), false)
	before.deployUntilRegistered(inOneSpan[0]).awaitWarning("transport-id")

	if s.follows {
		s.open(inbox.WithoutWarnings("transport-id"))
	} else {
		s.open(inbox.WithKnownProducers())
	}

	s.start(s.charge)
	s.deliver(inOneSpan...)

	return s.summary()
}

func billBesideAnotherInbox(_ *testing.T, s *shop) string {
	s.open()

	used := s.openCareless()

	if s.follows {
		used = s
	}

	s.start(func(msg *message.Message) error {
		invoice := message.NewMessage(watermill.NewUUID(), msg.Payload)
		invoice.SetContext(msg.Context())

		return errors.Join(used.charge(msg), used.events.Publish("invoices", invoice))
	})
	s.deliver(newOrder(0))

	return fmt.Sprintf("%s, %d invoices", s.summary(), used.broker.Distinct("invoices"))
}

func writeTwiceWithInTx(t *testing.T, s *shop) string {
	s.open()
	s.middlewares = []message.HandlerMiddleware{inbox.RecordErrors}
	s.startStoredBilling(func(msg *message.Message) error {
		ctx := msg.Context()
		invoice := func(*sql.Tx) error { return s.write(ctx, "invoice") }
		parcel := func(*sql.Tx) error { return s.write(ctx, "parcel") }

		if s.follows {
			return inbox.InTx(ctx, func(tx *sql.Tx) error { return errors.Join(invoice(tx), parcel(tx)) })
		}

		return errors.Join(inbox.InTx(ctx, invoice), inbox.InTx(ctx, parcel))
	})
	s.deliver(newOrder(0))
	s.db.AwaitEmptyQueue(t)

	return s.summary()
}

func requeueAfterKeepingTheContext(t *testing.T, s *shop) string {
	serve := func(service *shop, copyOf func(*message.Message) *message.Message) (stop func()) {
		copying := func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) { return h(copyOf(msg)) }
		}

		service.open(fixture.Consumer("billing"), fixture.Source("orders"))
		service.middlewares = []message.HandlerMiddleware{inbox.RecordErrors, copying, service.ib.Middleware}

		return service.startStoredBilling(service.charge, inbox.WithMaxAttempts(1))
	}

	old := newShop(t, s.db, false)
	stop := serve(old, (*message.Message).Copy)
	old.deliver(newOrder(0))
	old.awaitWarning("replaced-context")
	testdb.AwaitDead(t, old.ib, 1)
	stop()

	serve(s, (*message.Message).CopyWithContext)

	return s.summaryAfterRequeuing()
}

// summaryAfterRequeuing requeues the only dead letter, and waits for its handler.
func (s *shop) summaryAfterRequeuing() string {
	s.requeue(testdb.Dead(s.t, s.ib)[0].Key)
	s.db.AwaitEmptyQueue(s.t)

	return s.summary()
}

func raiseTheHandlerTimeout(t *testing.T, s *shop) string {
	const tooShort = 50 * time.Millisecond

	old := s.openCareless()
	stop := old.startRetried(func(msg *message.Message) error {
		<-msg.Context().Done()

		return context.Cause(msg.Context())
	}, inbox.WithHandlerTimeout(tooShort), inbox.WithMaxAttempts(1))
	old.deliver(newOrder(0))
	old.awaitWarning("handler-timed-out")
	require.Eventually(t, "the poison copy", func() bool { return old.broker.Distinct("poison") == 1 })
	stop()

	s.open()
	s.startRetried(func(msg *message.Message) error {
		time.Sleep(2 * tooShort) // the handler's work

		return s.charge(msg)
	}, inbox.WithHandlerTimeout(require.Patience))

	return s.summaryAfterRequeuing()
}

func deployWithAnotherRetention(_ *testing.T, s *shop) string {
	s.deployUntilRegistered(newOrder(0))

	if s.follows {
		return fmt.Sprint(s.deployUntilRegistered(newOrder(1)).warnings())
	}

	shorter := s.deployUntilRegistered(newOrder(1), inbox.WithRetention(time.Hour))
	shorter.awaitWarning("shortened-retention")

	return fmt.Sprint(shorter.warnings())
}
