package publishing_test

import (
	"context"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/components/requestreply"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type tenantKey struct{}

func TestContexts(t *testing.T) {
	t.Parallel()

	onOneDialect(t, "other contexts and WithoutTx publish at once and quietly", func(t *testing.T, s *service) {
		require.OK(t, s.publish(t.Context(), "request"))
		require.ErrorIs(t, s.Handle("e1", func(ctx context.Context) error {
			return errors.Join(s.publish(inbox.WithoutTx(ctx), "attempt"), errFailed)
		}), errFailed)
		s.broker.require(t, "paid:request", "paid:attempt")
		s.Log.RequireWarnings(t)
	})

	onOneDialect(t, "a dropped context before any write publishes at once, and is reported once", func(t *testing.T, s *service) {
		for _, id := range []string{"e1", "e2"} {
			require.ErrorIs(t, s.Handle(id, func(context.Context) error {
				return errors.Join(s.events.Publish("paid", message.NewMessage("o1", []byte(id))), errFailed)
			}), errFailed)
		}

		s.broker.require(t, "paid:e1", "paid:e2")
		s.Log.RequireWarnings(t, "publish-without-context")
	})

	onOneDialect(t, "the broker gets the values of the handler's context, but not its transaction or its end", func(t *testing.T, s *service) {
		require.OK(t, s.Handle("e1", func(ctx context.Context) error {
			ctx, cancel := context.WithCancel(context.WithValue(ctx, tenantKey{}, "acme"))
			defer cancel()

			return s.publish(ctx, "1")
		}))

		ctx := s.broker.messages[0].Context()
		require.Equal[any](t, "the value", ctx.Value(tenantKey{}), "acme")
		require.OK(t, s.Write(ctx, "by a receiver in the same process"))
	})

	onOneDialect(t, "a goroutine that outlives its handler publishes only if the handler has committed", func(t *testing.T, s *service) {
		for _, result := range []error{errFailed, nil} {
			published := make(chan error, 1)

			require.ErrorIs(t, s.Handle("e1", func(ctx context.Context) error {
				go func() {
					for open := true; open; { // until the handler has returned, which is usually before the commit
						_, open = inbox.TxFromContext(ctx)
					}

					published <- s.publish(ctx, "late")
				}()

				return result
			}), result)

			if err := require.Await(t, "the publish", published); result == nil {
				require.OK(t, err)
			} else {
				require.ErrorNames(t, err, "failed", "AfterCommit")
			}
		}

		s.broker.require(t, "paid:late")
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "a message of a Once step is not lost with the attempt", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)

		for _, result := range []error{errFailed, nil} {
			require.ErrorIs(t, s.Handle("e1", func(ctx context.Context) error {
				_, err := inbox.Once(ctx, "notify", func(ctx context.Context) ([]byte, error) { return nil, s.publish(ctx, "step") })

				return errors.Join(err, result)
			}), result)
		}

		s.broker.require(t, "paid:step")
		s.Log.RequireWarnings(t)
	})

	onOneDialect(t, "a PoisonQueue can use the publisher on either side of the middleware", func(t *testing.T, s *service) {
		poisonQueue, err := middleware.PoisonQueue(s.events, "poison")
		require.OK(t, err)

		fail := func(msg *message.Message) ([]*message.Message, error) {
			return nil, errors.Join(s.publish(msg.Context(), "of the failed attempt"), errFailed)
		}

		_, err = poisonQueue(s.Inbox.Middleware(fail))(message.NewMessage("e1", []byte("outside")))
		require.OK(t, err)
		s.Log.RequireWarnings(t)

		_, err = s.Inbox.Middleware(poisonQueue(fail))(message.NewMessage("e2", []byte("inside")))
		require.OK(t, err)
		s.broker.require(t, "poison:outside", "poison:inside")
	})

	onOneDialect(t, "a request and an error reply go out at once, because their sender waits", func(t *testing.T, s *service) {
		send := func(ctx context.Context, payload, operation, hasError string) error {
			msg := newMessage(ctx, payload)
			msg.Metadata.Set(requestreply.OperationIDMetadataKey, operation)

			if hasError != "" {
				msg.Metadata.Set(requestreply.HasErrorMetadataKey, hasError)
			}

			return s.events.Publish("rpc", msg)
		}

		command := message.NewMessage("e1", nil)
		command.Metadata.Set(requestreply.OperationIDMetadataKey, "incoming")

		_, err := s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			ctx := msg.Context()

			return nil, errors.Join(send(ctx, "forwarded", "incoming", ""), send(ctx, "result", "incoming", "0"),
				send(ctx, "request", "new", ""), send(ctx, "error", "incoming", "1"))
		})(command)
		require.OK(t, err)
		s.broker.require(t, "rpc:request", "rpc:error", "rpc:forwarded", "rpc:result")
		s.Log.RequireWarnings(t, "request")
	})

	onOneDialect(t, "a stored message without the middleware has no transaction outside InTx", func(t *testing.T, s *service) {
		source, router := running.NewBroker(), message.NewDefaultRouter(nil)
		subscriber, err := s.Inbox.Subscriber("billing", source)
		require.OK(t, err)

		router.AddConsumerHandler("billing", "orders", subscriber, func(msg *message.Message) error { return s.publish(msg.Context(), msg.UUID) })
		running.Run(t, router)

		s.finish(t, source, "e1")
		s.finish(t, source, "e2")
		s.broker.require(t, "paid:e1", "paid:e2")
		s.Log.RequireWarnings(t, "outside the event's transaction")
	})

	onOneDialect(t, "the handlers of several inboxes can share chained publishers", func(t *testing.T, s *service) {
		other := newServiceWithoutPublisher(t, testdb.Open(t, testdb.SQLite))
		failAfter := func(pub message.Publisher) func(context.Context) error {
			return func(ctx context.Context) error {
				return errors.Join(pub.Publish("paid", newMessage(ctx, "1")), errFailed)
			}
		}

		chained := fixture.NewPublisher(t, other.Inbox, "events", s.events)
		require.ErrorIs(t, s.Handle("e1", failAfter(chained)), errFailed)
		require.ErrorIs(t, other.Handle("e1", failAfter(chained)), errFailed)
		s.broker.require(t)
		s.Log.RequireWarnings(t)
		other.Log.RequireWarnings(t)

		require.ErrorIs(t, other.Handle("e1", failAfter(s.events)), errFailed)
		s.broker.require(t, "paid:1")
		s.Log.RequireWarnings(t, "another inbox")
	})
}
