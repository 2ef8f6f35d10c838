package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/sony/gobreaker"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/eventid"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestWarnings(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "ordering the middlewares",
		sections: []string{"docs/warnings.md#a-middleware-inside-the-transaction"},
		run:      ignoreOneOrdersError,
		problem:  allOnce,
		want:     "7 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "recovering hidden failures",
		sections: []string{"docs/warnings.md#warnings", "docs/warnings.md#a-middleware-inside-the-transaction"},
		run:      recoverHiddenFailures,
		problem:  "0 effects, 0 repeated, 0 poisoned",
		want:     "2 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "replacing Deduplicator",
		sections: []string{"docs/warnings.md#deduplicator"},
		run:      resendOrdersUnderNewUUIDs,
		problem:  "8 effects, 8 repeated, 0 poisoned",
		want:     allOnce,
	}, {
		name:     "an id function for one producer",
		sections: []string{"docs/warnings.md#no-event-id"},
		run:      addProducerWithoutUUIDs,
		problem:  "1 effects, 0 repeated, 1 poisoned",
		want:     "2 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "a new id for a copy",
		sections: []string{"docs/warnings.md#own-copy"},
		run:      publishCopiesToOwnTopic,
		problem:  "0 effects, 0 repeated, 8 poisoned",
		want:     allOnce,
	}, {
		name:     "writing and publishing inside InTx",
		sections: []string{"docs/warnings.md#a-slow-handler", "docs/warnings.md#a-missing-transaction", "docs/warnings.md#unkept-outputs"},
		run:      writeAndPublishInsideInTx,
		want:     allOnce + ", 8 invoices",
	}, {
		name:     "a breaker for one handler",
		sections: []string{"docs/warnings.md#no-breaker"},
		run:      chargeBesideOpenBreaker,
		problem:  "0 effects, 0 repeated, 8 poisoned",
		want:     allOnce,
	}, {
		name:     "unrelated reads outside the transaction",
		sections: []string{"docs/warnings.md#isolation-on-mysql-and-mariadb"},
		engines:  []testdb.Engine{testdb.MySQL},
		run:      readRatesAroundALock,
		problem:  allOnce + ", serializable: true",
		want:     allOnce + ", serializable: false",
	}})
}

func ignoreOneOrdersError(_ *testing.T, s *shop) string {
	errCancelled := errors.New("the order is cancelled")
	ignore := middleware.NewIgnoreErrors([]error{errCancelled}).Middleware

	s.open()

	s.middlewares = []message.HandlerMiddleware{s.poisonQueue, s.retry, s.ib.Middleware, ignore, s.timeout}
	if s.follows {
		s.middlewares = []message.HandlerMiddleware{s.poisonQueue, s.retry, ignore, s.ib.Middleware, s.timeout}
	}

	return s.runDay(func(msg *message.Message) error {
		err := s.charge(msg)
		if err == nil && numberOf(msg) == 0 {
			return errCancelled
		}

		return err
	})
}

func recoverHiddenFailures(t *testing.T, s *shop) string {
	t.Helper()

	ignore := middleware.NewIgnoreErrors([]error{errFirstAttempt}).Middleware
	failed := []*message.Message{newOrder(0), newOrder(1)}

	s.expected = []string{"ignore-errors-inside"}
	s.open()
	s.middlewares = []message.HandlerMiddleware{s.poisonQueue, s.retry, s.ib.Middleware, ignore, s.timeout}

	stop := s.start(func(*message.Message) error { return errFirstAttempt })
	s.deliver(failed...)
	stop()
	require.OK(t, s.repo.Close())

	s.source = running.NewBroker()
	s.router = running.NewRouter(t)
	s.open()
	s.start(s.charge)

	for _, order := range failed {
		if s.follows {
			s.forgetBillingOf(order)
		}

		s.deliver(order)
	}

	return s.summary()
}

func resendOrdersUnderNewUUIDs(_ *testing.T, s *shop) string {
	s.open()
	s.start(s.charge)

	for _, order := range s.day() {
		if s.follows {
			order.Metadata.Set("event_id", order.UUID)
		}

		order.UUID = watermill.NewUUID()
		s.deliver(order)
	}

	return s.summary()
}

func addProducerWithoutUUIDs(_ *testing.T, s *shop) string {
	header := eventid.Header("Idempotency-Key")

	ids := inbox.WithEventID(header)
	if s.follows {
		ids = inbox.WithEventID(func(msg *message.Message) string { return msg.UUID }, header)
	}

	s.open(ids)
	s.start(s.charge)

	usual := newOrder(0)
	foreign := newOrder(1)
	foreign.Metadata.Set("Idempotency-Key", foreign.UUID)
	foreign.UUID = ""

	s.deliver(usual, foreign)
	s.deliver(usual, foreign)

	return s.summary()
}

func publishCopiesToOwnTopic(_ *testing.T, s *shop) string {
	s.open()
	s.start(func(msg *message.Message) error {
		if msg.Metadata.Get("postponed") != "" {
			return s.charge(msg)
		}

		later := msg.CopyWithContext()
		later.Metadata.Set("postponed", "once")

		if s.follows {
			later.UUID = watermill.NewUUID()
		}

		return s.events.Publish("orders", later)
	})
	s.day()
	s.deliver(s.broker.On("orders")...)

	return s.summary()
}

func writeAndPublishInsideInTx(t *testing.T, s *shop) string {
	t.Helper()
	s.open()
	s.middlewares = []message.HandlerMiddleware{inbox.RecordErrors}

	bill := s.troubled(func(msg *message.Message) error {
		invoice := message.NewMessage(watermill.NewUUID(), msg.Payload)
		invoice.SetContext(msg.Context())

		return errors.Join(s.events.Publish("invoices", invoice), s.charge(msg))
	})

	s.startStoredBilling(func(msg *message.Message) error {
		return inbox.InTx(msg.Context(), func(*sql.Tx) error { return bill(msg) })
	}, s.retryOptions()...)
	s.day()
	s.db.AwaitEmptyQueue(t)
	s.awaitOutputs()

	return s.outputSummary()
}

func chargeBesideOpenBreaker(t *testing.T, s *shop) string {
	t.Helper()
	s.open()
	s.skipRetryingMiddlewares()

	opened := make(chan struct{})
	breaker := middleware.NewCircuitBreaker(gobreaker.Settings{
		Timeout:       time.Hour,
		ReadyToTrip:   func(gobreaker.Counts) bool { return true },
		OnStateChange: func(string, gobreaker.State, gobreaker.State) { close(opened) },
	})

	mails := running.NewBroker()
	send := func(*message.Message) error { return errors.New("the mail server is down") }
	mailer, err := s.ib.AddConsumerHandler(s.router, "mailer", "mails", mails, send, s.retryOptions()...)
	require.OK(t, err)

	if s.follows {
		mailer.AddMiddleware(inbox.RecordErrors, breaker.Middleware)
	} else {
		s.middlewares = slices.Insert(s.middlewares, 2, breaker.Middleware)
	}

	s.start(s.charge)

	mails <- newOrder(0)

	require.Await(t, "the open breaker", opened)
	s.day()

	return s.summary()
}

func readRatesAroundALock(t *testing.T, s *shop) string {
	t.Helper()

	for _, table := range []string{"rates", "holds"} {
		s.db.Exec(t, "CREATE TABLE "+s.db.Schema+"."+table+" (amount INT)")
	}

	count := func(ctx context.Context, from string) error {
		return s.repo.QueryRowContext(ctx, "SELECT count(*) FROM "+s.db.Schema+"."+from).Scan(new(int))
	}

	s.open()
	s.start(func(msg *message.Message) error {
		unrelated := s.withoutTxIfFollowing(msg)

		return errors.Join(
			count(unrelated, "rates"),
			count(msg.Context(), "holds FOR UPDATE"),
			count(unrelated, "rates"),
			s.charge(msg),
		)
	})
	s.day()

	return fmt.Sprintf("%s, serializable: %t", s.summary(), slices.Contains(s.warnings(), "serializable-handler"))
}
