package remedies_test

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/components/requestreply"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cqrsinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestRequestReply(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "hearing only the final result",
		sections: []string{"docs/request-reply.md#with-the-inboxs-retries"},
		run:      func(t *testing.T, s *shop) string { return sendReservations(t, s, false) },
		problem:  allOnce + ", 8 errors",
		want:     allOnce + ", 0 errors",
	}, {
		name:     "undoing an acked failure",
		sections: []string{"docs/request-reply.md#with-the-middleware"},
		run:      func(t *testing.T, s *shop) string { return sendReservations(t, s, true) },
		problem:  allOnce + ", 8 errors",
		want:     "0 effects, 0 repeated, 0 poisoned, 8 errors",
	}, {
		name:     "a request to the handler's own service",
		sections: []string{"docs/request-reply.md#the-size-of-the-pool", "docs/request-reply.md#repeated-requests", "docs/request-reply.md#a-handlers-own-requests"},
		run:      reserveFromHandler,
		want:     "16 effects, 0 repeated, 0 poisoned",
	}})
}

type reserveCommand struct {
	RequestID, Order string
	Deadline         time.Time
}

// reservationDesk sends commands to a handler, whose result is a token.
type reservationDesk struct {
	bus     *cqrs.CommandBus
	backend requestreply.Backend[string]
}

// deskConfig describes the handler's side.
type deskConfig struct {
	usesReplies, ackErrors bool
	reserve                func(ctx context.Context, cmd *reserveCommand) error
}

// reserveAndFailOnce writes, and then fails its first attempt.
func (s *shop) reserveAndFailOnce(ctx context.Context, cmd *reserveCommand) error {
	if err := s.write(ctx, "reserve "+cmd.Order); err != nil {
		return err
	}

	return s.failOnce(cqrs.OriginalMessageFromCtx(ctx))
}

func newReservationDesk(t *testing.T, s *shop, c deskConfig) reservationDesk {
	t.Helper()

	pubsub := gochannel.NewGoChannel(gochannel.Config{}, nil)
	wrapped := fixture.NewPublisher(s.t, s.ib, "replies", pubsub)

	replies := &cqrsinbox.Replies{Publisher: pubsub}
	backendConfig := requestreply.PubSubBackendConfig{
		Publisher: wrapped,
		SubscriberConstructor: func(requestreply.PubSubBackendSubscribeParams) (message.Subscriber, error) {
			return pubsub, nil
		},
		GeneratePublishTopic:   func(requestreply.PubSubBackendPublishParams) (string, error) { return "out", nil },
		GenerateSubscribeTopic: func(requestreply.PubSubBackendSubscribeParams) (string, error) { return "out", nil },
		AckCommandErrors:       c.ackErrors,
	}
	config := cqrs.CommandProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.CommandProcessorGenerateSubscribeTopicParams) (string, error) {
			return "in", nil
		},
		SubscriberConstructor: func(cqrs.CommandProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return pubsub, nil
		},
		Marshaler: cqrs.JSONMarshaler{},
	}

	var (
		processor *cqrs.CommandProcessor
		err       error
	)

	if c.usesReplies {
		backendConfig.Publisher = replies

		if !s.isOrdinary {
			s.middlewares = []message.HandlerMiddleware{
				inbox.FailuresOnly(s.poisonQueue), inbox.PlainOnly(s.retry), inbox.PlainOnly(s.timeout),
			}
		}

		opts := s.retryOptions(inbox.WithoutOrder())
		processor, err = cqrsinbox.NewRequestProcessor(s.ib, s.router, config, replies, opts...)
	} else {
		processor, err = cqrs.NewCommandProcessorWithConfig(s.router, config)
	}

	require.OK(t, err)

	marshaler := requestreply.BackendPubsubJSONMarshaler[string]{}
	backend, err := requestreply.NewPubSubBackend(backendConfig, marshaler)
	require.OK(t, err)

	reserve := func(ctx context.Context, cmd *reserveCommand) (string, error) {
		return "token of " + cmd.Order, c.reserve(ctx, cmd)
	}
	require.OK(t, processor.AddHandlers(requestreply.NewCommandHandlerWithResult("stock", backend, reserve)))

	bus, err := cqrs.NewCommandBusWithConfig(wrapped, cqrs.CommandBusConfig{
		GeneratePublishTopic: func(cqrs.CommandBusGeneratePublishTopicParams) (string, error) { return "in", nil },
		OnSend: func(p cqrs.CommandBusOnSendParams) error {
			p.Message.Metadata.Set("event_id", p.Command.(*reserveCommand).RequestID)

			return nil
		},
		Marshaler: cqrs.JSONMarshaler{},
	})
	require.OK(t, err)

	return reservationDesk{bus, backend}
}

// hearsError sends a command, and reports whether any of its first count replies is an error.
func (d reservationDesk) hearsError(ctx context.Context, cmd *reserveCommand, count int) (heard bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, require.Patience)
	defer cancel()

	replies, stop, err := requestreply.SendWithReplies(ctx, d.bus, d.backend, cmd)
	if err != nil {
		return false, err
	}

	for range count {
		reply := <-replies
		heard = heard || reply.Error != nil
	}

	stop()

	for range replies { // lets Watermill's listener end
		continue
	}

	return heard, ctx.Err()
}

func sendReservations(t *testing.T, s *shop, ackErrors bool) string {
	var failures atomic.Int64

	s.open()
	desk := newReservationDesk(t, s, deskConfig{usesReplies: s.follows, ackErrors: ackErrors, reserve: s.reserveAndFailOnce})

	if s.follows {
		s.middlewares = slices.Insert(s.middlewares, 2, s.ib.Middleware) // as in docs/dead-letters.md
	}

	s.run()

	replies := 1
	if !s.follows && !ackErrors {
		replies = 2
	}

	require.OK(t, running.Concurrently(orders, func(i int) error {
		heard, err := desk.hearsError(t.Context(), &reserveCommand{RequestID: uuid.NewString(), Order: fmt.Sprint(i)}, replies)
		if heard {
			failures.Add(1)
		}

		return err
	}))
	require.Eventually(t, "all commits", func() bool { return s.db.Count(t, "inbox") == orders })

	return fmt.Sprintf("%s, %d errors", s.summary(), failures.Load())
}

func reserveFromHandler(t *testing.T, s *shop) string {
	s.open()
	desk := newReservationDesk(t, s, deskConfig{usesReplies: true, reserve: s.reserveAndFailOnce})

	sub := s.subscriber("billing", s.source, s.retryOptions()...)
	s.router.AddConsumerHandler("billing", "orders", sub, func(msg *message.Message) error {
		ev, _ := inbox.EventFromContext(msg.Context())
		id := uuid.NewSHA1(uuid.UUID(inbox.KeyOf(ev)), []byte("reserve")).String()

		_, err := desk.hearsError(inbox.WithoutTx(msg.Context()), &reserveCommand{RequestID: id, Order: string(msg.Payload)}, 1)
		if err != nil {
			return err
		}

		if err := s.failOnce(msg); err != nil {
			return err
		}

		return inbox.InTx(msg.Context(), func(*sql.Tx) error { return s.charge(msg) })
	}).AddMiddleware(inbox.RecordErrors)
	s.run()
	s.day()
	s.db.AwaitEmptyQueue(t)

	return s.summary()
}
