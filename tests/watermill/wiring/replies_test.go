package wiring_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/components/requestreply"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cqrsinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

type requestSetup struct {
	isFinal                   func(error) bool
	ackErrors, plainPublisher bool
	publishFailures           int
}

// serveRequests runs a handler whose result is the number of its calls. ask sends the same command each time.
func (s *service) serveRequests(t *testing.T, setup requestSetup, h func(context.Context, *order) error) (ask func() requestreply.Reply[int32]) {
	t.Helper()

	pubsub := gochannel.NewGoChannel(gochannel.Config{}, nil)
	t.Cleanup(func() { require.OK(t, pubsub.Close()) })

	flaky := &running.Recorder{Before: pubsub.Publish}
	flaky.FailNext(setup.publishFailures, errNoBroker)

	replies := &cqrsinbox.Replies{Publisher: flaky, IsFinal: setup.isFinal}
	config := requestreply.PubSubBackendConfig{
		Publisher:              replies,
		SubscriberConstructor:  subscriberOf[requestreply.PubSubBackendSubscribeParams](pubsub),
		GeneratePublishTopic:   ordersTopic[requestreply.PubSubBackendPublishParams],
		GenerateSubscribeTopic: ordersTopic[requestreply.PubSubBackendSubscribeParams],
		AckCommandErrors:       setup.ackErrors,
	}

	if setup.plainPublisher {
		config.Publisher = pubsub
	}

	backend, err := requestreply.NewPubSubBackend(config, requestreply.BackendPubsubJSONMarshaler[int32]{})
	require.OK(t, err)

	p, err := cqrsinbox.NewRequestProcessor(s.Inbox, s.router, s.commandConfig(), replies, quickly)
	require.OK(t, err)
	require.OK(t, p.AddHandlers(requestreply.NewCommandHandlerWithResult("billing", backend, func(ctx context.Context, o *order) (int32, error) {
		err := h(ctx, o)

		return s.calls.Load(), err
	})))
	s.router.AddMiddleware(s.Inbox.Middleware)
	running.Run(t, s.router)

	bus, err := cqrs.NewCommandBusWithConfig(s.pubsub, cqrs.CommandBusConfig{
		GeneratePublishTopic: ordersTopic[cqrs.CommandBusGeneratePublishTopicParams],
		Marshaler:            cqrs.JSONMarshaler{GenerateName: cqrs.StructName, NewUUID: func() string { return "c1" }},
	})
	require.OK(t, err)

	return func() requestreply.Reply[int32] {
		ctx, cancel := context.WithTimeout(t.Context(), require.Patience)
		defer cancel()

		reply, err := requestreply.SendWithReply(ctx, bus, backend, &order{"o1"})
		require.OK(t, err)

		return reply
	}
}

func TestReplies(t *testing.T) {
	t.Parallel()

	t.Run("the caller gets the committed result after a failed handler, commit and publish, and again on request", func(t *testing.T) {
		t.Parallel()

		s := newService(t)
		s.Exec(t, "CREATE TABLE "+s.Table("late")+" (id int UNIQUE DEFERRABLE INITIALLY DEFERRED)")

		ask := s.serveRequests(t, requestSetup{publishFailures: 2}, func(ctx context.Context, o *order) error {
			err := s.charging(1)(ctx, o)
			if tx, _ := inbox.TxFromContext(ctx); s.calls.Load() == 2 {
				_, err = tx.ExecContext(ctx, "INSERT INTO "+s.Table("late")+" VALUES (1), (1)")
			}

			return err
		})

		for range 2 {
			reply := ask()
			require.OK(t, reply.Error)
			require.Equal(t, "the call that replied", reply.HandlerResult, 3)
			s.AwaitOnce(t, "charge o1")
			fixture.RequireReplyStays(t, s.DB, s.Inbox)
		}

		s.Log.RequireWarnings(t)
	})

	for name, setup := range map[string]requestSetup{
		"IsFinal":          {isFinal: func(err error) bool { return errors.Is(err, errBusiness) }, publishFailures: 1},
		"AckCommandErrors": {ackErrors: true},
	} {
		t.Run("with "+name+", an error is the lasting result and the writes are undone", func(t *testing.T) {
			t.Parallel()

			s := newService(t)
			ask := s.serveRequests(t, setup, s.charging(1))

			for range 2 {
				require.ErrorNames(t, ask().Error, errBusiness.Error())
				s.AwaitOnce(t)
				fixture.RequireReplyStays(t, s.DB, s.Inbox)
			}
		})
	}

	t.Run("replies bypass WithOutbox, which has no topic for them", func(t *testing.T) {
		t.Parallel()

		s := newService(t, inbox.WithOutbox(func(*sql.Tx) (message.Publisher, error) { return nil, errors.New("unexpected call") }))
		require.OK(t, s.serveRequests(t, requestSetup{}, s.charging(0))().Error)
		s.AwaitOnce(t, "charge o1")
	})

	t.Run("a backend that replies before the commit is reported", func(t *testing.T) {
		t.Parallel()

		s := newService(t)
		require.OK(t, s.serveRequests(t, requestSetup{plainPublisher: true}, s.charging(0))().Error)
		s.Log.RequireOneWarning(t, "early-reply")
	})
}

func TestRepliesStayWhileOtherMessagesAreDeleted(t *testing.T) {
	t.Parallel()

	for name, isReturned := range map[string]bool{"returned": true, "given to Inbox.Publisher": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s, out := newService(t), running.NewPubSub(t)
			replies, notices := running.Collect(t, out, "replies"), running.Collect(t, out, "notices")

			publisher, err := s.Inbox.Publisher("events", out)
			require.OK(t, err)

			ofRequest := func(ctx context.Context, id string) *message.Message {
				msg := message.NewMessageWithContext(ctx, id, nil)
				msg.Metadata.Set(requestreply.OperationIDMetadataKey, "operation")

				return msg
			}

			s.router.AddMiddleware(s.Inbox.Middleware)
			s.router.AddHandler("billing", "orders", s.pubsub, "replies", publisher, func(msg *message.Message) ([]*message.Message, error) {
				reply := ofRequest(msg.Context(), "reply")
				reply.Metadata.Set(requestreply.HasErrorMetadataKey, "0")

				err := publisher.Publish("notices", message.NewMessageWithContext(msg.Context(), "notice", nil))
				if isReturned {
					return message.Messages{reply}, err
				}

				return nil, errors.Join(err, publisher.Publish("replies", reply))
			})
			running.Run(t, s.router)

			for range 2 {
				running.Publish(t, s.pubsub, "orders", ofRequest(t.Context(), "request"))
				fixture.RequireReplyStays(t, s.DB, s.Inbox)
			}

			require.Equal(t, "replies", running.UUIDs(replies()), []string{"reply", "reply"})
			require.Equal(t, "notices", running.UUIDs(notices()), []string{"notice"})
			s.Log.RequireWarnings(t)
		})
	}
}

func TestClosingRepliesClosesTheirPublisher(t *testing.T) {
	t.Parallel()

	pubsub := gochannel.NewGoChannel(gochannel.Config{}, nil)
	replies := &cqrsinbox.Replies{Publisher: pubsub}

	require.OK(t, replies.Close())
	require.ErrorNames(t, pubsub.Publish("replies", message.NewMessage("1", nil)), "closed")
}
